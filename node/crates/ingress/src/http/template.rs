//! SparkPost's template language, on minijinja. Performs no I/O.
//!
//! A template is translated into Jinja once per request. The translation contains no text of the
//! client: literal text, names and strings are items of a list of constants, so a client can reach
//! only the functions in `functions`.

mod address_list;
mod escape;
mod expression;
mod functions;
mod memory;
mod pieces;
mod position;
mod text_kind;
mod translate;

use std::io;

use minijinja::{Environment, ErrorKind, Value, context};

use self::functions::BYTES_PER_FUEL;
use self::memory::Charge;
pub(super) use self::memory::RenderMemory;
pub(super) use self::text_kind::TextKind;
use super::common_text::CommonText;
use super::response::ApiError;

/// Fuel for one message. A unit pays for one instruction or for `BYTES_PER_FUEL` bytes.
const MESSAGE_FUEL: u64 = 5_000_000;
/// Fuel for one request, of which each recipient gets an equal share.
const REQUEST_FUEL: u64 = 500_000_000;
/// Maximum number of tags in all templates of a request.
const MAX_TAGS: usize = 10_000;
/// The memory per byte of Jinja source: for its instructions, and with its syntax tree.
const COMPILED_BYTES: u64 = 16;
const COMPILING_BYTES: u64 = 40;
/// Rendered text is in memory as it is, as a MIME part, and as a message.
const RENDERED_COPIES: u64 = 3;

/// The name of a compiled template, and what it produces.
#[derive(Debug)]
pub(super) struct TemplateName(String, TextKind);

/// The compiled templates of a request.
#[derive(Debug)]
pub(super) struct Templates {
    environment: Environment<'static>,
    constants: Vec<Value>,
    /// The text for which rendered bodies have references.
    pub(super) common: CommonText,
    tags: usize,
    compiled: usize,
    source_bytes: u64,
    memory: Charge,
}

/// What is left of the limits for one message.
pub(super) struct Allowance {
    fuel: u64,
    max_bytes: u64,
    rendered_bytes: u64,
    memory: Charge,
}

impl Allowance {
    /// Pays for `bytes` of a built message.
    pub(super) fn pay_for(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.spend(bytes as u64 / BYTES_PER_FUEL)
    }

    /// Makes room for `bytes` more of rendered text.
    fn add_text(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.rendered_bytes += bytes as u64;
        if self.rendered_bytes > self.max_bytes {
            let text = "the message exceeds the size limit after substitution";
            return Err(ApiError::too_big(text.to_owned()));
        }
        self.memory.cover(RENDERED_COPIES * self.rendered_bytes)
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
        let (constants, common, memory) = Default::default();
        Self { environment, constants, common, tags: 0, compiled: 0, source_bytes: 0, memory }
    }

    /// Makes the templates and their messages count towards `max-bytes-in-flight`.
    pub(super) fn charged_to(self, memory: Option<RenderMemory>) -> Self {
        Self { memory: memory.map(|memory| memory.charge()).unwrap_or_default(), ..self }
    }

    /// Reserves memory until compilation ends.
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), ApiError> {
        self.memory.cover(COMPILED_BYTES * self.source_bytes + bytes)
    }

    /// Compiles the request field `what`. Returns `None` if its text has no tags.
    pub(super) fn compile(
        &mut self,
        what: &str,
        text: &str,
        kind: TextKind,
    ) -> Result<Option<TemplateName>, ApiError> {
        let tags = memchr::memmem::find_iter(text.as_bytes(), "{{").count();
        if tags == 0 {
            return Ok(None);
        }
        self.tags += tags;
        if self.tags > MAX_TAGS {
            return Err(ApiError::template(format!("the content has more than {MAX_TAGS} tags")));
        }
        let wrong = |why: String| ApiError::template(format!("{what}: {why}"));
        let source = translate::to_jinja(text, kind, &mut self.constants, &mut self.common)
            .map_err(wrong)?;
        let Some(source) = source else { return Ok(None) };
        self.reserve(COMPILING_BYTES * source.len() as u64)?;
        self.source_bytes += source.len() as u64;
        self.compiled += 1;
        let name = self.compiled.to_string();
        let added = self.environment.add_template_owned(name.clone(), source);
        added.map_err(|error| wrong(error.detail().unwrap_or("invalid template").to_owned()))?;
        Ok(Some(TemplateName(name, kind)))
    }

    /// Whether no text had a tag.
    pub(super) const fn is_empty(&self) -> bool {
        self.compiled == 0
    }

    /// Ends compilation. It must be called before `render`.
    pub(super) fn finish(&mut self) {
        self.environment.add_global("c", std::mem::take(&mut self.constants));
        self.common.finish();
        self.memory.shrink_to(COMPILED_BYTES * self.source_bytes);
    }

    /// The limits for one message of at most `max_bytes`.
    pub(super) fn allowance(&self, max_bytes: u64) -> Allowance {
        let fuel = self.environment.fuel().unwrap_or_default();
        Allowance { fuel, max_bytes, rendered_bytes: 0, memory: self.memory.another() }
    }

    /// Renders a template. `data` is a list of objects, in order of precedence.
    pub(super) fn render(
        &self,
        name: &TemplateName,
        data: &Value,
        allowance: &mut Allowance,
    ) -> Result<String, ApiError> {
        let mut output = BoundedOutput { text: Vec::new(), allowance, refusal: None };
        let template = self.environment.get_template(&name.0).map_err(render_error)?;
        let rendered = template.render_captured_to(context! { d => data.clone() }, &mut output);
        let levels = rendered.map(|captured| captured.state().fuel_levels());
        let BoundedOutput { text, allowance, refusal } = output;
        let levels = levels.map_err(|error| refusal.unwrap_or_else(|| render_error(error)))?;
        let (spent, _) = levels.unwrap_or_default();
        allowance.spend(spent)?;
        let text =
            String::from_utf8(text).map_err(|error| ApiError::template(error.to_string()))?;
        Ok(if name.1 == TextKind::Addresses { address_list::join(&text) } else { text })
    }
}

/// A buffer that refuses text beyond the allowance of a message.
struct BoundedOutput<'a> {
    text: Vec<u8>,
    allowance: &'a mut Allowance,
    refusal: Option<ApiError>,
}

impl io::Write for BoundedOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Err(refusal) = self.allowance.add_text(bytes.len()) {
            self.refusal = Some(refusal);
            return Err(io::ErrorKind::FileTooLarge.into());
        }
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
