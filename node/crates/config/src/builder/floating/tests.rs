//! Tests of the `floating-address` directives.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use convoy_base::id::NodeId;

use crate::settings::floating::{AddressGroup, MAX_ADDRESSES};
use crate::source::MemoryFiles;
use crate::{Config, load_both, load_for_address_service, load_local};

fn config_text(lines: &str) -> String {
    lines.lines().map(|line| format!("floating-address {line}\n")).collect()
}

/// The groups that these arguments of `floating-address` give, one per line.
fn groups(lines: &str) -> String {
    let show = |group: &AddressGroup| {
        let (first, count) = (group.addresses[0], group.addresses.len());
        let interface = group.interface.as_deref().unwrap_or("-");
        format!("{} {first}+{} {interface} [{}]", group.name, count - 1, group.prefer.join(" "))
    };
    let config = Config::from_text(&config_text(lines)).unwrap();
    config.floating.groups.iter().map(|group| show(group)).collect::<Vec<_>>().join("\n")
}

fn errors(text: &str) -> Vec<String> {
    let diagnostics = Config::from_text(text).unwrap_err();
    diagnostics.iter().filter(|one| one.is_error()).map(ToString::to_string).collect()
}

#[test]
fn the_usual_spellings_are_accepted() {
    for (lines, expected) in [
        ("192.0.2.1", "192.0.2.1 192.0.2.1+0 - []"),
        ("192.0.2.1/32 # the first", "192.0.2.1 192.0.2.1+0 - []"),
        ("\"::ffff:192.0.2.1\"", "192.0.2.1 192.0.2.1+0 - []"),
        ("[2001:DB8:0::1]", "2001:db8::1 2001:db8::1+0 - []"),
        ("192.0.2.1-2 dev eth1", "192.0.2.1 192.0.2.1+0 eth1 []\n192.0.2.2 192.0.2.2+0 eth1 []"),
        ("192.0.2.250-192.0.3.1 group=a", "a 192.0.2.250+7 - []"),
        ("2001:db8::8-f group=a", "a 2001:db8::8+7 - []"),
        ("192.0.2.8/29 GROUP=News", "news 192.0.2.9+5 - []"),
        ("10.1.0/24 group a", "a 10.1.0.1+253 - []"),
        ("2001:db8::/126 group = \"a\"", "a 2001:db8::+3 - []"),
        ("192.0.2.1 prefer=N2, mx3 ,4 interface=eth0.7 group=a", "a 192.0.2.1+0 eth0.7 [n2 mx3 4]"),
        ("2001:db8::1 group=a prefer=n2\n192.0.2.1 group=A interface=b", "a 192.0.2.1+1 b [n2]"),
        ("192.0.2.1\n\"\"\n192.0.2.2", "192.0.2.2 192.0.2.2+0 - []"),
    ] {
        assert_eq!(groups(lines), expected, "{lines}");
    }
}

#[test]
fn a_mistake_is_one_error_at_its_position() {
    for (lines, position, expected) in [
        ("mx.example.com", "1:18", "is not an IP address, a range or a network"),
        ("192.0.2.1,192.0.2.2", "1:18", "write one per line"),
        ("192.0.2.1 192.0.2.2", "1:28", "write one address per line"),
        ("192.0.2.1 - 192.0.2.2", "1:28", "a range without spaces"),
        ("192.0.2.1-", "1:18", "is not an IP address"),
        ("192.0.2.10/24", "1:18", "write 192.0.2.10 for the address, or 192.0.2.0/24 for"),
        ("192.0.2.9-1", "1:18", "the range ends before 192.0.2.9"),
        ("192.0.2.1-2001:db8::1", "1:18", "cannot mix IPv4 and IPv6"),
        ("127.0.0.2", "1:18", "a loopback address"),
        ("::ffff:127.0.0.1", "1:18", "a loopback address"),
        ("0/0", "1:18", "not the address of a host"),
        ("::/0", "1:18", "not the address of a host"),
        ("223.255.255.255-224.0.0.1", "1:18", "a multicast address"),
        ("fe80::1", "1:18", "a link-local address"),
        ("255.255.255.255", "1:18", "the broadcast address"),
        ("10/8", "1:18", "more than 4096 floating addresses"),
        ("2001:db8::/32", "1:18", "more than 1024 floating IPv6 addresses"),
        ("2001:db8::/118\n192.0.2.1\n2001:db8:1::1", "3:18", "more than 1024"),
        ("192.0.2.5\n192.0.2.0/29", "2:18", "192.0.2.5 is already a floating address"),
        ("192.0.2.1 grop=a", "1:28", "did you mean `group`?"),
        ("192.0.2.1 group=", "1:28", "`group` needs a value"),
        ("192.0.2.1 =a", "1:28", "is not one of group=NAME"),
        ("192.0.2.1 group=a group=b", "1:36", "`group` is given twice"),
        ("192.0.2.1 group=192.0.2.2", "1:34", "cannot be named after an address"),
        ("192.0.2.1 group=bücher", "1:34", "is not a name"),
        ("192.0.2.1 interface=eth0:1", "1:38", "its interface is `eth0`"),
        ("192.0.2.1 interface=eth0,eth1", "1:38", "not the name of one interface"),
        ("192.0.2.1 prefer=n1,", "1:35", "is not a list of nodes"),
        ("192.0.2.1 group=a dev=x\n192.0.2.2 group=a dev=y", "2:40", "has another interface"),
        ("192.0.2.1 group=a prefer=1\n192.0.2.2 group=a prefer=2", "2:43", "another preference"),
    ] {
        let found = errors(&config_text(lines));
        assert_eq!(found.len(), 1, "{lines}: {found:?}");
        assert!(found[0].contains(&format!("config:{position}")), "{lines}: {}", found[0]);
        assert!(found[0].contains(expected), "{lines}: {}", found[0]);
    }
}

#[test]
fn the_limit_counts_all_lines_and_is_reported_once() {
    let mut text = String::new();
    for number in 1..=MAX_ADDRESSES {
        writeln!(text, "floating-address 10.0.{}.{}", number / 256, number % 256).unwrap();
    }
    assert_eq!(Config::from_text(&text).unwrap().floating.groups.len(), MAX_ADDRESSES);
    let found = errors(&(text + &config_text("192.0.2.1\n192.0.2.2")));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("config:4097:18") && found[0].contains("more than 4096"));
}

#[test]
fn an_address_between_the_nodes_cannot_float() {
    for directive in ["cluster-listener", "cluster-address"] {
        let text = |host| format!("floating-address 192.0.2.1-3\n{directive} {host}:2526\n");
        let expected = format!("192.0.2.2 cannot float, because it is this node's {directive}");
        assert!(errors(&text("192.0.2.2"))[0].contains(&expected), "{directive}");
        assert!(Config::from_text(&text("192.0.2.4")).is_ok(), "{directive}");
    }
}

#[test]
fn groups_and_nodes_are_found_by_the_words_of_an_operator() {
    let text = config_text("2001:db8::1 group=news prefer=mx3.example.com,n2\n192.0.2.1");
    let floating = Config::from_text(&text).unwrap().floating;
    for (word, expected) in [
        ("NEWS", Some("news")),
        ("[2001:db8:0::1]", Some("news")),
        ("::ffff:192.0.2.1", Some("192.0.2.1")),
        ("192.0.2.2", None),
    ] {
        assert_eq!(floating.find(word).map(|group| &*group.name), expected, "{word}");
    }
    for (node, name, expected) in
        [(3, "MX3.example.com", Some(0)), (2, "", Some(1)), (1, "n2", None)]
    {
        assert_eq!(floating.groups[0].preference(NodeId(node), name), expected, "{node}");
    }
}

#[test]
fn the_command_has_arguments_a_timeout_and_retries() {
    let line = "floating-address-command /bin/move --zone \"eu 1\" $$x\n";
    let command = Config::from_text(line).unwrap().floating.command.clone().unwrap();
    assert_eq!(command.program, Path::new("/bin/move"));
    assert_eq!(command.arguments, ["--zone", "eu 1", "$$x"]);
    assert_eq!((command.timeout, command.retries), (Duration::from_secs(180), 2));
    assert!(errors("floating-address-command-timeout 0\n")[0].contains("between 1s and 1h"));
}

#[test]
fn only_the_addresses_can_be_shared() {
    let (node, shared) = (Path::new("node"), Path::new("shared"));
    let address = "floating-address 192.0.2.1\n";
    for local in ["floating-address-network 192.0.2.0/24\n", "floating-address-command /bin/a\n"] {
        let files = MemoryFiles::default().with("node", local).with("shared", address);
        assert_eq!(load_both(node, shared, &files).config.unwrap().floating.groups.len(), 1);
        let own = load_local(node, &files).config.unwrap().floating;
        assert_eq!(own.networks.len() + own.command.iter().len(), 1, "{local}");
        assert!(load_both(shared, node, &files).config.is_none(), "{local}");
    }
}

#[test]
fn the_address_service_needs_none_of_the_secrets() {
    let text = "floating-address-network 192.0.2.0/24\ndomain-key-password-file /absent\n";
    let (node, files) = (Path::new("node"), MemoryFiles::default().with("node", text));
    assert!(load_local(node, &files).config.is_none());
    let floating = load_for_address_service(node, &files).config.unwrap().floating;
    assert_eq!(floating.networks, ["192.0.2.0/24".parse::<ipnet::IpNet>().unwrap()]);
    assert_eq!(floating.socket, Path::new("/run/convoy-addresses/socket"));
}
