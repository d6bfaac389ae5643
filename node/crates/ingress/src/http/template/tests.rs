//! Tests of the template language.

use minijinja::value::Serde;
use serde_json::json;

use super::*;

const QUOTED_EVIL: &str = r#""x  Bcc: \"e\" <e@x.example>, {{name}}" <a@b>"#;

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
        ("{{each home['tags'] or tags}}{{loop_vars['tags']}}{{end}}", "ab"),
        ("{{each cart[1]['sizes']}}{{loop_vars.sizes}}{{end}}", "12"),
        ("a\n{{if name}} {{each tags}}\nb\n{{end}}{{end}}\t\nc", "a\nb\nb\nc"),
        ("{{if name}}\r\nb\r\n{{elseif no}}\r\nx\r\n{{else}}\r\ny\r\n{{end}}, c", "b, c"),
        ("{{if no}}\nx\n{{else}}\nb\n  {{end}}{{name}}", "bAnn"),
        ("{{each tags}}\n{{loop_var}}\n{{end}}c {{if name}} d {{end}}\n", "a\nb\nc  d \n"),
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
        (Addresses, "\"{{evil}}\" <a@b>", QUOTED_EVIL),
        (Addresses, "{{evil}} <a@b>", QUOTED_EVIL),
        (Addresses, "{{'A <a@b>'}}", "A <a@b>"),
    ] {
        assert_eq!(render(kind, text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn only_the_text_that_is_produced_decides_whether_a_value_is_in_a_link() {
    for (text, expected) in [
        ("{{if no}}https://x/{{else}}{{V}}{{end}}", "a b"),
        ("{{if no}}https://x/{{elseif name}}{{V}}{{end}}", "a b"),
        ("https://x/{{if no}} {{else}}{{V}}{{end}}", "https://x/a%20b"),
        ("{{if no}}https://x/{{end}}{{V}}", "a b"),
        ("{{if name}}https://x/{{else}}see {{end}}{{V}}", "https://x/a%20b"),
        ("{{if no}}see {{else}}https://x/{{end}}{{V}}", "https://x/a%20b"),
        ("https://x/{{if no}} {{end}}{{V}}", "https://x/a%20b"),
        ("{{each nothing}}https://x/{{end}}{{V}}", "a b"),
        ("{{each tags}}{{V}} https://x/{{end}}", "a b https://x/a%20b https://x/"),
        ("https://x/{{each tags}}{{V}} {{end}}", "https://x/a%20b a b "),
        ("http{{if name}}s{{end}}://x/{{V}}", "https://x/a%20b"),
        ("HTTPS://x/o'b?{{{V}}}={{V}}", "HTTPS://x/o'b?a b=a%20b"),
        ("f('https://x/{{V}}','{{V}}')", "f('https://x/a%20b','a b')"),
        ("https://x/&nbsp;{{V}} https://x/。{{V}}", "https://x/&nbsp;a b https://x/。a b"),
        ("{{{'https://x/'}}}{{V}} <mailto:{{V}}>", "https://x/a b <mailto:a b>"),
        ("https://x/{{opening_double_curly()}}", "https://x/{{"),
    ] {
        for kind in [TextKind::Plain, TextKind::Html, TextKind::Amp] {
            let rendered = render(kind, &text.replace('V', "'a b'"));
            assert_eq!(rendered.as_deref(), Ok(expected), "{kind:?} {text}");
        }
    }
}

#[test]
fn a_value_cannot_break_a_link_in_a_header_field() {
    for (text, expected) in [
        ("<https://x/{{'a/b c?d=e&f'}}>", "<https://x/a/b%20c?d=e&f>"),
        ("<https://x/?e={{'a+b@x'}}&t={{'%2F&>é'}}>", "<https://x/?e=a%2Bb@x&t=%2F%26%3E%C3%A9>"),
        ("<mailto:{{'a+b'}}@x?subject={{'a b'}}> {{'a b'}}", "<mailto:a+b@x?subject=a%20b> a b"),
        ("<https://x/?e={{{'a+b'}}}> https://x/{{'a b'}}", "<https://x/?e=a+b> https://x/a b"),
    ] {
        assert_eq!(render(TextKind::Field, text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn a_name_in_an_address_list_arrives_as_it_was_given() {
    for (text, expected) in [
        ("{{name}} {{'Lee, Jr'}} <{{'a@b'}}>", r#"Ann "Lee, Jr" <a@b>"#),
        ("{{'a@b'}} <a@b> ({{'c)'}})", r#""a@b" <a@b> (c\))"#),
        (r#""a\" {{'b,\\'}}" <a@b>"#, r#""a\" b,\\" <a@b>"#),
        (r#""\{{'"'}}" <a@b>"#, r#""\\\"" <a@b>"#),
        (r#"{{if no}}"{{end}}{{'a,b'}}{{if no}}"{{end}} <a@b>"#, r#""a,b" <a@b>"#),
        (r#"{{if no}}"a{{else}}"b{{end}} {{'c,d'}}" <a@b>"#, r#""b c,d" <a@b>"#),
        ("{{if no}}x <x@b>{{else}}{{'A <a@b>, c@d'}}{{end}}", "A <a@b>, c@d"),
        ("{{'A, B <a@b>'}}, {{'c@d, e@f'}}", r#""A, B" <a@b>, c@d  e@f"#),
        ("{{'a,b'}}@c, <{{'d@e>,<f'}}>", "a b@c, <d@e   f>"),
    ] {
        assert_eq!(render(TextKind::Addresses, text).as_deref(), Ok(expected), "{text}");
    }
    assert!(render(TextKind::Addresses, "\0{{name}}").unwrap_err().contains("control character"));
}

#[test]
fn the_tags_of_an_amp_mustache_template_are_left_to_the_mail_client() {
    let script = "<script custom-template=\"amp-mustache\" src=\"amp-mustache.js\"></script>";
    let own = "{{#items}}{{{name}}}{{/items}}{{^items}}";
    let around = |outside: &str, inside: &str| {
        format!(
            "{script}{outside} amp-mustache {outside}<template type='amp-mustache'><b>{own}</b>\
             {inside}</template>{outside}<template type=amp-mustache>{own}"
        )
    };
    let inside = "{{if not sparkpost_a}}{{sparkpost_b or '&'}}{{else}}x{{end}}\
                  {{opening_single_curly()}}";
    assert_eq!(render(TextKind::Amp, &around("{{name}}", inside)), Ok(around("Ann", "&amp;{")));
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
        ("{{render_dynamic_content(a.b)}}", "`render_dynamic_content` is not supported"),
        ("{{#if name}}", "unexpected `name`"),
        ("{{if a}}{{else if b}}{{end}}", "`else` must be alone"),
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
