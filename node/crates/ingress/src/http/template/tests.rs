//! Tests of the template language.

use minijinja::value::Serde;
use serde_json::json;

use super::*;

fn render(kind: TextKind, text: &str) -> Result<String, String> {
    let data = json!([{
        "name": "Ann", "none": null, "zero": 0, "blank": "", "no": false, "price": 5.0, "age": 31,
        "markup": "<b>'A' & \"B\"</b>", "key": "city", "home": {"city": "Köln"},
        "tags": ["a", "b"], "nothing": [], "evil": "x\r\nBcc: \"e\" <e@x.example>, {{name}}",
        "cart": [{"name": "hat", "sizes": [1, 2]}, {"name": "cap"}], "many": vec![0; 1000],
    }]);
    let mut templates = Templates::new(10_000);
    let name = templates.compile("field", text, kind).map_err(|fault| fault.description)?;
    templates.finish();
    let (data, mut allowance) = (Value::from(Serde(data)), templates.allowance(2000));
    templates.render(&name.unwrap(), &data, &mut allowance).map_err(|fault| fault.description)
}

#[test]
fn expressions_and_statements_have_the_meaning_that_sparkpost_documents() {
    for (text, expected) in [
        ("{{name}} {{  name }} {{{ name }}} [{{none}}{{gone.a.b}}]", "Ann Ann Ann []"),
        ("{{ none or 'it\\'s' }} {{ name or \"x\" }} {{ zero or 1 }}", "it's Ann 0"),
        ("{{home.city}} {{home['city']}} {{home[key]}} {{cart[2].name}}", "Köln Köln Köln cap"),
        ("{{tags[0]}}{{tags[1]}}{{tags[3]}}{{tags[#tags]}} {{#tags}} {{no}}", "ab 2 false"),
        ("{{price}} {{price - 1.5 * 2}} {{0.1 + 0.2}} {{-(age + 1) / 2}}", "5 2 0.3 -16"),
        ("{{if no}}a{{elseif none then}}b{{elseif blank}}c{{else}}d{{end}}", "c"),
        ("{{if age > 30 and not (name != 'Ann') and price == 5}}y{{end}}", "y"),
        ("{{if gone > 1 or gone ~= nil or not empty(nothing)}}y{{else}}n{{end}}", "n"),
        ("{{each tags}}{{loop_index}}={{loop_var}} {{end}}{{each none}}x{{end}}", "1=a 2=b "),
        (
            "{{each cart}}{{each loop_var.sizes}}{{loop_vars.cart.name}}{{loop_vars.sizes}}\
             {{end}}{{end}}",
            "hat1hat2",
        ),
        ("a\n  {{if name}}\nb\n{{else}}\nx\n{{end}} \r\nc\n", "a\nb\nc\n"),
        ("{{if name}}\nb\n{{end}}, c\n{{if name}}d{{end}}\ne", "b, c\nd\ne"),
        ("{% raw %}{# a #} }} {{opening_double_curly()}}\n", "{% raw %}{# a #} }} {{\n"),
    ] {
        assert_eq!(render(TextKind::Plain, text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn values_are_escaped_for_their_place() {
    use TextKind::{Addresses, Field, Html, Plain};
    for (kind, text, expected) in [
        (Html, "{{markup}}", "&lt;b&gt;&#x27;A&#x27; &amp; &quot;B&quot;&lt;&#x2F;b&gt;"),
        (Html, "{{{markup}}}", "<b>'A' & \"B\"</b>"),
        (Plain, "{{markup}}", "<b>'A' & \"B\"</b>"),
        (
            Html,
            "<a href=\"https://x/?a={{home.city}}&b={{'a b'}}\">{{'a b'}}",
            "<a href=\"https://x/?a=K%C3%B6ln&b=a%20b\">a b",
        ),
        (Field, "{{{evil}}}", "x  Bcc: \"e\" <e@x.example>, {{name}}"),
        (Addresses, "\"{{evil}}\" <a@b>", "\"x  Bcc: 'e' <e@x.example>, {{name}}\" <a@b>"),
        (Addresses, "{{evil}} <a@b>", "x  Bcc  'e'  e@x.example   {{name}} <a@b>"),
        (Addresses, "{{'A <a@b>'}}", "A <a@b>"),
    ] {
        assert_eq!(render(kind, text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn faults_and_exceeded_limits_are_named() {
    for (text, named) in [
        ("a\n{{name", "field: line 2: `{{` has no `}}`"),
        ("{{}}", "a value is missing"),
        ("{{if name}}", "`if` has no `end`"),
        ("{{end}}", "`end` does not follow"),
        ("{{if a}}{{else}}{{else}}{{end}}", "`else` does not follow"),
        ("{{name | upper}}", "unexpected `|`"),
        ("{{'a}}", "no closing quote"),
        ("{{render_snippet('a')}}", "`render_snippet` is not supported"),
        ("{{tags}}", "an array or an object"),
        ("{{each many}}{{each many}}{{each many}}{{end}}{{end}}{{end}}", "steps"),
        ("{{each many}}abc{{end}}", "size limit"),
        (&"{{if a}}".repeat(65), "nested more than 64"),
        (&format!("{{{{{}}}}}", "(".repeat(101)), "more than 100"),
        (&"{{a}}".repeat(10_001), "more than 10000 tags"),
    ] {
        let fault = render(TextKind::Plain, text).unwrap_err();
        assert!(fault.contains(named), "{named}: {fault}");
    }
}

#[test]
fn the_deepest_template_fits_the_stack_of_a_thread() {
    for sign in ["#", "not "] {
        let (open, close) = ("{{if name}}".repeat(64), "{{end}}".repeat(64));
        let text = format!("{open}{{{{{}name}}}}{close}", sign.repeat(99));
        let result = render(TextKind::Plain, &text);
        assert!(
            result.as_ref().err().is_none_or(|fault| fault.contains("recursion")),
            "{result:?}"
        );
    }
}
