//! SparkPost's template language, on minijinja. Performs no I/O.
//!
//! A template is translated into Jinja once per request. The translation contains no text of the
//! client: literal text, names and strings are items of a list of constants, so a client can reach
//! only the functions in `functions`.

mod expression;
mod functions;
mod translate;

use std::io;

use minijinja::{Environment, ErrorKind, Value, context};

use super::response::ApiError;

/// Fuel for one message. A unit pays for one instruction or for `BYTES_PER_FUEL` bytes.
const MESSAGE_FUEL: u64 = 5_000_000;
/// Fuel for one request, of which each recipient gets an equal share.
const REQUEST_FUEL: u64 = 500_000_000;
const BYTES_PER_FUEL: u64 = 64;
/// Maximum number of tags in all templates of a request.
const MAX_TAGS: usize = 10_000;

/// The kind of text that a template produces, which determines how values are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextKind {
    Plain,
    Html,
    /// The value of a header field.
    Field,
    /// The value of a header field that lists addresses.
    Addresses,
}

/// The name of a compiled template.
#[derive(Debug)]
pub(super) struct TemplateName(String);

/// The compiled templates of a request.
#[derive(Debug)]
pub(super) struct Templates {
    environment: Environment<'static>,
    constants: Vec<Value>,
    tags: usize,
    compiled: usize,
}

/// What is left of the limits for one message.
pub(super) struct Allowance {
    fuel: u64,
    bytes: u64,
}

impl Allowance {
    /// Pays for `bytes` of a built message.
    pub(super) fn pay_for(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.spend(bytes as u64 / BYTES_PER_FUEL)
    }

    fn spend(&mut self, fuel: u64) -> Result<(), ApiError> {
        self.fuel = self.fuel.checked_sub(fuel).ok_or_else(out_of_fuel)?;
        Ok(())
    }
}

impl Templates {
    /// Creates an empty set for a request with this many recipients.
    pub(super) fn new(recipients: usize) -> Self {
        let mut environment = Environment::empty();
        functions::add_to(&mut environment);
        environment.set_fuel(Some(MESSAGE_FUEL.min(REQUEST_FUEL / recipients.max(1) as u64)));
        Self { environment, constants: Vec::new(), tags: 0, compiled: 0 }
    }

    /// Compiles the request field `what`. Returns `None` if its text has no tags.
    pub(super) fn compile(
        &mut self,
        what: &str,
        text: &str,
        kind: TextKind,
    ) -> Result<Option<TemplateName>, ApiError> {
        let tags = text.matches("{{").count();
        if tags == 0 {
            return Ok(None);
        }
        self.tags += tags;
        if self.tags > MAX_TAGS {
            return Err(ApiError::template(format!("the content has more than {MAX_TAGS} tags")));
        }
        let wrong = |why: String| ApiError::template(format!("{what}: {why}"));
        let source = translate::to_jinja(text, kind, &mut self.constants).map_err(wrong)?;
        self.compiled += 1;
        let name = self.compiled.to_string();
        let added = self.environment.add_template_owned(name.clone(), source);
        added.map_err(|error| wrong(error.detail().unwrap_or("invalid template").to_owned()))?;
        Ok(Some(TemplateName(name)))
    }

    /// Whether no text had a tag.
    pub(super) const fn is_empty(&self) -> bool {
        self.compiled == 0
    }

    /// Ends compilation. It must be called before `render`.
    pub(super) fn finish(&mut self) {
        self.environment.add_global("c", std::mem::take(&mut self.constants));
    }

    /// The limits for one message of at most `max_bytes`.
    pub(super) fn allowance(&self, max_bytes: u64) -> Allowance {
        Allowance { fuel: self.environment.fuel().unwrap_or_default(), bytes: max_bytes }
    }

    /// Renders a template. `data` is a list of objects, in order of precedence.
    pub(super) fn render(
        &self,
        name: &TemplateName,
        data: &Value,
        allowance: &mut Allowance,
    ) -> Result<String, ApiError> {
        let mut output = BoundedOutput { text: Vec::new(), room: &mut allowance.bytes };
        let template = self.environment.get_template(&name.0).map_err(render_error)?;
        let rendered = template.render_captured_to(context! { d => data.clone() }, &mut output);
        let (spent, _) = rendered.map_err(render_error)?.state().fuel_levels().unwrap_or_default();
        let text = String::from_utf8(output.text);
        allowance.spend(spent)?;
        text.map_err(|error| ApiError::template(error.to_string()))
    }
}

/// A buffer that refuses text beyond the size limit of a message.
struct BoundedOutput<'a> {
    text: Vec<u8>,
    room: &'a mut u64,
}

impl io::Write for BoundedOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = self.room.checked_sub(bytes.len() as u64);
        *self.room = left.ok_or(io::ErrorKind::FileTooLarge)?;
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn render_error(error: minijinja::Error) -> ApiError {
    match error.kind() {
        ErrorKind::OutOfFuel => out_of_fuel(),
        ErrorKind::WriteFailure => {
            ApiError::too_big("the message exceeds the size limit after substitution".to_owned())
        }
        _ => ApiError::template(error.detail().unwrap_or("the template cannot be rendered")),
    }
}

fn out_of_fuel() -> ApiError {
    ApiError::template(format!(
        "substitution takes more than {MESSAGE_FUEL} steps for a message or {REQUEST_FUEL} for the \
         request: simplify the template, or send fewer recipients per request"
    ))
}

#[cfg(test)]
mod tests;
