//! Parsing of a command line into a program and its arguments. The `$` variables of `type pipe` are
//! left in place, to be expanded for each message.

/// The message variables that are expanded after a dollar sign in `command` and `file-destination`.
/// Names are case-insensitive.
pub const MESSAGE_VARIABLES: [&str; 10] =
    ["from", "to", "user", "domain", "envid", "bodytype", "ctime", "timet", "rfctime", "isodate"];

/// The characters that a backslash escapes.
const ESCAPED: &str = " \t\"$\\";

/// Splits a command line into words. Whitespace separates words and double quotes group them; no
/// other shell syntax is recognized. A literal dollar sign is returned as `$$`.
///
/// # Errors
///
/// Fails if a quote is not closed, or if the program is missing or contains a variable.
pub(crate) fn split(line: &str) -> Result<Vec<String>, &'static str> {
    let words = words(line, "$$")?;
    if words[0].replace("$$", "").contains('$') {
        return Err("the program name cannot depend on the message");
    }
    Ok(words)
}

/// Like [`split`], for a command that has no variables.
pub(crate) fn literal_words(line: &str) -> Result<Vec<String>, &'static str> {
    words(line, "$")
}

/// Returns at least one word. An escaped dollar sign becomes `dollar`.
fn words(line: &str, dollar: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quoted = false;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        if c.is_whitespace() && !quoted {
            words.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match c {
            '"' => quoted = !quoted,
            '\\' => match chars.next_if(|next| ESCAPED.contains(*next)) {
                Some('$') => word.push_str(dollar),
                escaped => word.push(escaped.unwrap_or(c)),
            },
            c => word.push(c),
        }
    }
    words.extend(word);
    if quoted {
        Err("a quote is not closed in this command")
    } else if words.first().is_none_or(String::is_empty) {
        Err("a program is expected")
    } else {
        Ok(words)
    }
}

/// The first `$` variable in the line that is not in `MESSAGE_VARIABLES`.
pub(crate) fn unknown_variable(line: &str) -> Option<&str> {
    let is_known =
        |name: &str| MESSAGE_VARIABLES.iter().any(|known| known.eq_ignore_ascii_case(name));
    let mut rest = line;
    while let Some((before, after)) = rest.split_once('$') {
        let length = after.bytes().take_while(u8::is_ascii_alphanumeric).count();
        let (name, tail) = after.split_at(length);
        let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic());
        if is_name && !before.ends_with('\\') && !is_known(name) {
            return Some(name);
        }
        // `$$` is a literal dollar sign.
        rest = if name.is_empty() { tail.strip_prefix('$').unwrap_or(tail) } else { tail };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_unknown_message_variables() {
        for (line, expected) in [
            ("/bin/a $from --to=$To /x/$user.mbox", None),
            ("/bin/a $rcpt $other", Some("rcpt")),
            (r"/bin/a \$rcpt $$rcpt $ $5 $(x) $", None),
            ("$$$rcpt", Some("rcpt")),
        ] {
            assert_eq!(unknown_variable(line), expected, "{line}");
        }
    }

    #[test]
    fn words_are_split_at_whitespace_outside_quotes() {
        let cases: &[(&str, &[&str])] = &[
            ("/bin/a", &["/bin/a"]),
            ("/bin/a  $from\t$to ", &["/bin/a", "$from", "$to"]),
            (r#"/bin/a --from="$from" "x y""#, &["/bin/a", "--from=$from", "x y"]),
            (r#"/bin/a "" b"#, &["/bin/a", "", "b"]),
            (r"/bin/a\ b \$5 \\ \n c:\x", &["/bin/a b", "$$5", r"\", r"\n", r"c:\x"]),
            (r#"/bin/a "say \"hi\"" '$user x'"#, &["/bin/a", r#"say "hi""#, "'$user", "x'"]),
            ("/bin/a; rm -rf $(x) | y > z", &["/bin/a;", "rm", "-rf", "$(x)", "|", "y", ">", "z"]),
        ];
        for (line, expected) in cases {
            assert_eq!(&split(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn invalid_commands_are_rejected() {
        for (line, part) in [
            ("", "program is expected"),
            ("\"\" a", "program is expected"),
            ("/bin/a \"b", "not closed"),
            ("/opt/$domain/run", "cannot depend"),
        ] {
            assert!(split(line).unwrap_err().contains(part), "{line}");
        }
        assert_eq!(split(r"/opt/\$x").unwrap(), ["/opt/$$x"]);
    }
}
