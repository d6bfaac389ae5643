//! Tests of reading lists in the forms in which they are exported and edited.

use super::*;
use crate::commands::suppress::entry::{CSV_HEADER, push_csv};

fn marked() -> Wanted {
    Wanted::Marked(Vec::new())
}

/// The entries of a file, and the numbers of its skipped lines.
fn read(bytes: &[u8]) -> (Vec<Suppression>, Vec<u64>) {
    let mut reader = ListReader::new(bytes, Suppression::default(), marked()).unwrap();
    let entries = std::iter::from_fn(|| reader.next().unwrap()).map(|(_, entry)| entry).collect();
    (entries, reader.skipped.first.into_keys().collect())
}

/// The local parts in a file, and the numbers of its skipped lines.
fn names(bytes: &[u8]) -> (String, Vec<u64>) {
    let (entries, skipped) = read(bytes);
    let local = |entry: &Suppression| entry.address.to_lowercase().replace("@x.example", "");
    (Vec::from_iter(entries.iter().map(local)).join(" "), skipped)
}

#[test]
fn every_layout_gives_the_same_addresses() {
    for text in [
        "ann@x.example\nBOB@X.example",
        "Email\n\n  ann@x.example \u{a0}\n# old@x.example\n\u{200b}bob@x.example\n,,\n",
        "E-Mail Address,Name\nann@x.example,\"Doe, Ann\"\nbob@x.example,Bob\n",
        "sep=;\nName;E-Mail\nDoe, Ann;ann@x.example\nBob;\"bob@x.example\"\n",
        "1\tann@x.example\t2020-01-31\n2\tbob@x.example\t\n",
        "id|email\n1|ann@x.example\n2|bob@x.example\n",
        "| 1 | ann@x.example |\n| 2 | bob@x.example |\n",
        "\"Doe, Ann\" <ann@x.example>\nDoe, Bob <bob@x.example>,\n",
        "'ann@x.example'\n“bob@x.example”\n",
        "mailto:ann@x.example\n=\"bob@x.example\"\n",
        "Ann <ann@x.example>; Bob <bob@x.example>",
        "ann@x.example, bob@x.example",
        "ann@x.example bob@x.example",
        "ann@x.example,bounced\n2|bob@x.example\n",
        "ann@x.example (Ann)\nbob@x.example  # asked by eve@x.example\n",
        "news@y.example,ann@x.example\nnews@y.example,bob@x.example\n",
        "From email,To\na@y.example,ann@x.example\nb@y.example,bob@x.example\n",
        "Address,Customer mail\n1 High Street,ann@x.example\n2 Low Road,bob@x.example\n",
        "Kunde;Empfänger\nAnn;ann@x.example\nBob;bob@x.example\n",
        "Email list,,\n\n#,email,name\n1,ann@x.example,\n#,email,name\n2,bob@x.example,\n",
        "email,error\nann@x.example,\"550 no\n<eve@x.example>, \"\"sorry\"\"\"\nbob@x.example,\n",
        "email,name\nann@x.example,\"Ann\nbob@x.example,Bob\"\n",
    ] {
        assert_eq!(names(text.as_bytes()), ("ann bob".to_owned(), vec![]), "{text}");
    }
}

#[test]
fn every_encoding_and_line_end_gives_the_same_entries() {
    for end in ["\n", "\r\n", "\r", "\r\r\n"] {
        for (mark, tail) in [("", ""), ("\u{feff}", "\x1a")] {
            let text = format!("{mark}email;note{end}junk{end}jörg@x.example;{end}{tail}");
            let marked = format!("\u{feff}{}", &text[mark.len()..]);
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), &little, &big] {
                assert_eq!(names(bytes), ("jörg".to_owned(), vec![2]), "{bytes:?}");
            }
        }
    }
}

#[test]
fn invalid_bytes_are_an_error_only_in_a_value_of_an_entry() {
    let harmless = b"# f\xfcr\nname,email\nJ\xf6rg,ann@x.example\n";
    assert_eq!(names(harmless), ("ann".to_owned(), vec![]));
    for list in [&b"ann@x.example\nj\xf6rg@x.example\n"[..], b"email,reason\nann@x.example,\xfc\n"]
    {
        let error = imported(list, false).err().unwrap().to_string();
        assert_eq!(error, "line 2 is not UTF-8: save the file as UTF-8");
    }
}

#[test]
fn invalid_bytes_are_an_error_in_a_column_that_chooses_the_lines() {
    let list = b"email,status\nann@x.example,d\xe9sabonn\xe9\n";
    for wanted in [marked(), Wanted::Having(vec![("status".into(), "désabonné".into())])] {
        let mut reader = ListReader::new(&list[..], Suppression::default(), wanted).unwrap();
        let error = reader.next().unwrap_err().to_string();
        assert_eq!(error, "line 2 is not UTF-8: save the file as UTF-8");
    }
}

#[test]
fn lines_without_an_entry_are_reported_by_number() {
    for (text, skipped) in [
        ("not-an-email\nann@x.example\nbob@x,example\nwrite to eve@x.example\n", vec![1, 3, 4]),
        ("\"eve@x.example\nann@x.example\n", vec![1]),
        ("email,note\nann@x.example,\"two\nlines\"\n,eve@x.example\nbad,email\n", vec![4, 5]),
        ("email,expires\nann@x.example,never\nbob@x.example,01/02/2031\n", vec![3]),
    ] {
        assert_eq!(names(text.as_bytes()), ("ann".to_owned(), skipped), "{text}");
    }
}

#[test]
fn a_file_that_cannot_be_read_is_refused_with_the_cause() {
    let long = vec![b'a'; 3 << 20];
    for (bytes, cause) in [
        (&b"PK\x03\x04\x14\0\0\0\0"[..], ".xlsx"),
        (b"one,two\na@x.example,b@x.example\n", "name that of the recipients"),
        (&long, "line 1 is longer"),
        (b"[\n  {\n    \"email\": \"a@x.example\"\n  }\n]\n", "the file is JSON"),
        (b"{\"email\":\"a@x.example\"}\n", "the file is JSON"),
        (br#"{"Contacts":[{"EmailAddress":"a@x.example"}]}"#, "the file is JSON"),
        (br#"[{"EmailAddress":"a@x.example","Reason":"BOUNCE"},"#, "incomplete"),
        (b"[\"a@x.example\"]", "the file is JSON"),
    ] {
        let error = imported(bytes, false).err().unwrap().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn lines_are_counted_across_chunks() {
    let note = "n".repeat(1000);
    let text: String = (0..2500).map(|n| format!("u{n}@x.example,{note}\r\n")).collect();
    let (entries, skipped) = read((text + "junk").as_bytes());
    assert_eq!((entries.len(), skipped), (2500, vec![2501]));
}

#[test]
fn an_export_is_safe_for_spreadsheets_and_is_read_back() {
    let entry = |address: &str| Suppression {
        address: address.into(),
        reason: "=1+1, \"said\" a@x.example".into(),
        source: "bounce".into(),
        created_at: 1_700_000_000_000,
        expires_at: (address.len() > 12).then_some(4_000_000_000_000),
        allows_transactional: address.len() > 12,
        ..Suppression::default()
    };
    let addresses =
        ["a@localhost", "#a@x.example", "=a@x.example", "\"a, b\"@x.example", "a|b@x.y"];
    let mut text = CSV_HEADER.to_owned();
    addresses.iter().for_each(|address| push_csv(&mut text, &entry(address)));
    assert!(!text.contains("\"=") && !text.contains("\n="), "{text}");
    assert_eq!(read(text.as_bytes()), (addresses.map(entry).into(), vec![]), "{text}");
    assert_eq!(read(CSV_HEADER.as_bytes()), (vec![], vec![]));
}

#[test]
fn a_typographic_apostrophe_gives_both_spellings_and_a_note() {
    let text = "{a}@x.example\nO\u{2019}Neil@x.example\n\u{2018}bob@x.example\u{2019}\n";
    assert_eq!(names(text.as_bytes()), ("{a} o'neil o\u{2019}neil bob".to_owned(), vec![]));
    let mut reader = ListReader::new(text.as_bytes(), Suppression::default(), marked()).unwrap();
    while reader.next().unwrap().is_some() {}
    assert_eq!(Vec::from_iter(reader.respelled.first.into_keys()), [2]);
}

#[test]
fn sparkpost_columns_decide_about_transactional_mail() {
    for (titles, cells, expected) in [
        ("type", "non_transactional", true),
        ("type", "transactional", false),
        ("type", "bounce", false),
        ("transactional,non_transactional", "false,true", true),
        ("transactional,non_transactional", ",TRUE", true),
        ("transactional,non_transactional", "true,true", false),
        ("transactional,non_transactional", "true,false", false),
        ("transactional", "false", false),
    ] {
        let (entries, _) = read(format!("recipient,{titles}\na@x.example,{cells}\n").as_bytes());
        assert_eq!(entries[0].allows_transactional, expected, "{titles}: {cells}");
    }
}

#[test]
fn mailchimp_columns_give_the_reason_and_the_time() {
    let text =
        "Email Address,NOTES,UNSUB_TIME,UNSUB_REASON\na@x.example,n,2024-01-31 14:30:00,SPAM";
    let (entries, _) = read(text.as_bytes());
    assert_eq!(entries[0].reason, "SPAM");
    assert_eq!(Some(entries[0].created_at), parse_time("2024-01-31 14:30:00"));
}

/// The local parts that are imported from lines such as `ann,subscribed`, or the refusal.
fn chosen(titles: &str, lines: &str, wanted: Wanted) -> Result<String, String> {
    let line = |line: &str| line.replacen(',', "@x.example,", 1) + "\n";
    let text = format!("{titles}\n") + &lines.split('/').map(line).collect::<String>();
    let reader = ListReader::new(text.as_bytes(), Suppression::default(), wanted);
    let (mut reader, mut found) = (reader.map_err(|error| error.to_string())?, Vec::new());
    while let Some((_, entry)) = reader.next().map_err(|error| error.to_string())? {
        found.push(entry.address.replace("@x.example", ""));
    }
    assert_eq!(reader.into_notes().left_out as usize + found.len(), lines.split('/').count());
    Ok(found.join(" "))
}

#[test]
fn only_the_contacts_that_a_status_column_marks_are_imported() {
    for (titles, lines) in [
        ("status", "ann,unsubscribed/eve,subscribed/bob,bounced"),
        ("Member Status", "ann,Cleaned/eve,Non-subscribed/joe,pending/bob,Hard bounce"),
        ("Subscription_Status", "eve,ACTIVE/ann,Opted out/bob,complained"),
        (
            "Email Marketing Consent,Email Suppressions",
            "ann,UNSUBSCRIBED,[]/eve,SUBSCRIBED,[]/\
          joe,NEVER_SUBSCRIBED,/bob,SUBSCRIBED,HARD_BOUNCE",
        ),
        (
            "Email status,Email permission status",
            "ann,Unsubscribed,Implied/eve,Active,Express/\
          bob,Removed,",
        ),
        ("EMAIL_BLACKLISTED,SMS_BLACKLISTED,DOUBLE_OPT-IN", "ann,Yes,No,Yes/eve,No,Yes,No/bob,yes"),
        ("Unsubscribed from all email", "ann,true/eve,/joe,false/bob,TRUE"),
        ("HasOptedOutOfEmail", "ann,1/eve,0/joe,0.0/bob,1.0"),
        ("unsubscribeAll", "ann,WAHR/eve,FALSCH/bob,x"),
        ("Accepts Email Marketing", "ann,no/eve,yes/bob,0.0"),
        ("is_subscribed,bounced", "ann,f,f/eve,t,f/bob,t,t"),
        (
            "subscribed_at,unsubscribed_at",
            "ann,2020-01-31,2024-01-31/eve,2020-01-31,NULL/\
          joe,,0000-00-00 00:00:00/zoe,,\\N/bob,,1706659200",
        ),
        ("bounced_at", "ann,31.01.24/eve,0001-01-01T00:00:00Z/joe,1970-01-01/bob,31 Jan 2024"),
        ("status,reason", "ann,5.1.1,unknown/bob,,active"),
        ("status", "ann,550 no such user/eve,2.0.0 (success)/bob,4.4.7"),
        (
            "Do Not Email,Do Not Mail,DoNotCall,No Bulk Emails",
            "ann,1,0,0,1/eve,0,1,1,0/bob,1,0,0,0",
        ),
        (
            "Newsletter,Tax Exempt,Total Orders,Member",
            "ann,no,no,1,y/eve,yes,yes,0,y/bob,no,no,0,y",
        ),
        ("Abmeldedatum,Stammkunde", "ann,31.01.2024,ja/bob,01.02.2024,nein"),
        ("Bounce code,Campaign", "ann,550,May/bob,554,June"),
        ("bounceType", "ann,Permanent/bob,Permanent"),
        ("status,Name,Tags", "ann,bounced,,spam/eve,active,Bruno Mailer,a;b/bob,bounced,,"),
        ("Reason,Premium", "ann,moved,yes/bob,too many,no"),
        ("Unsubscribe reason,Country", "ann,moved,NO/bob,,SE"),
        ("State,Lead status,vip,OPTIN_TIME", "ann,CA,new,yes,/bob,NY,open,no,2020-01-31"),
    ] {
        let found = chosen(&format!("email,{titles}"), lines, marked());
        assert_eq!(found.as_deref(), Ok("ann bob"), "{titles}");
    }
}

#[test]
fn a_status_in_doubt_stops_the_import_and_names_its_column() {
    for (titles, lines, doubt) in [
        ("email,Status", "ann,bounced/bob,2", r#"unknown status "2" in column "Status""#),
        ("email,Subscribed", "ann,2020-01-31", r#"in column "Subscribed""#),
        ("email,Unsubscribe", "ann,u=12345", r#"unknown status "u=12345""#),
        ("email,Suppression status", "ann,active", r#"unknown status "active""#),
        ("email,state", "ann,1/bob,2", r#""1" in column "state""#),
        ("email,status", "ann,true", r#"unknown status "true""#),
        ("email,unsubscribed", "ann,✓", r#"unknown status "✓""#),
        ("email,status", "ann,/bob,unsubscribed", r#"line 2 has no status in column "status""#),
        ("email,subscribed", "ann,yes/bob,", "line 3 has no status"),
        ("email,status,opt_out", "ann,active,yes", r#""opt_out", but "active" in column "status""#),
        ("email,state", "ann,cancelled/bob,active", r#""active" in column "state""#),
        ("email,Unsubscribed from Weekly", "ann,no", "'Unsubscribed from Weekly=VALUE'"),
        ("", "ann,1/bob,0", r#""1" in column "2""#),
        (
            "email,Do Not Email,No Bulk Emails (User Opt Out)",
            "ann,1,0/bob,0,1/eve,0,0",
            "--where 'Do Not Email=VALUE' --where 'No Bulk Emails (User Opt Out)=VALUE'",
        ),
        ("email,unsubscribed,Hard bounce reason", "ann,true,/bob,,UNKNOWN_USER", "UNKNOWN_USER"),
        ("email,status,Tags", "ann,bounced,/bob,active,unsubscribed", r#"column "Tags""#),
        ("email,bounced,Zgoda", "ann,1,tak/bob,0,nie/eve,0,tak", r#"column "Zgoda""#),
        ("email,Opt-in,Reason", "ann,yes,moved/bob,no,moved", r#""moved" in column "Reason""#),
        ("email,Tila", "ann,tilaaja/bob,peruttu/eve,tilaaja", r#"column "Tila""#),
        ("email,Data wypisu", "ann,2024-01-31/bob,", r#"column "Data wypisu""#),
        ("email,Status,Tags", "ann,active,\"vip,do-not-email\"", r#"column "Tags""#),
        ("email,Status,Lists", "ann,active,a|Opted out 2024", r#"column "Lists""#),
        ("email,Status,Motif", "ann,active,Plainte spam", r#"column "Motif""#),
        ("email,Unsubscribed,Motif", "ann,no,Plainte spam", r#"column "Motif""#),
        ("email,Unsubscribed,Motif", "ann,no,Trop de messages", r#"column "Motif""#),
        (
            "email,bounceType",
            "ann,Permanent/bob,Transient",
            r#""Transient" in column "bounceType""#,
        ),
        ("email,Type", "ann,HardBounce/bob,SoftBounce", r#""SoftBounce" in column "Type""#),
        ("email,bounced,Bounce type", "ann,yes,soft", r#"column "Bounce type""#),
        ("email,Weg,Weg", "ann,,x/bob,,", "--ignore-column 3"),
        ("", "ann,unsubscribed/bob,subscribed", r#""subscribed" in column "2""#),
    ] {
        let refusal = chosen(titles, lines, marked()).unwrap_err();
        assert!(refusal.contains(doubt) && refusal.contains("--where"), "{refusal}");
        let all = chosen(titles, lines, Wanted::All).unwrap();
        assert_eq!(all.split(' ').count(), lines.split('/').count());
    }
}

#[test]
fn the_operator_can_choose_the_lines_by_their_values() {
    let having = |conditions: &[&str]| {
        let conditions = conditions.iter().map(|text| rows::condition(text).unwrap()).collect();
        chosen("email,My State", "ann,Gone/eve,here/bob,", Wanted::Having(conditions))
    };
    assert_eq!(having(&["my_state=gone", "2="]).as_deref(), Ok("ann bob"));
    assert_eq!(having(&["2=*"]).as_deref(), Ok("ann eve"));
    assert!(having(&["state=gone"]).unwrap_err().contains("there is no column \"state\""));
}

#[test]
fn an_ignored_column_is_neither_read_nor_in_doubt() {
    let ignoring = |titles: &str, columns: &[&str]| {
        let wanted = Wanted::Marked(columns.iter().map(ToString::to_string).collect());
        chosen(titles, "ann,1,0,0/bob,0,1,0/eve,0,0,1", wanted)
    };
    let titles = "email,bounced,Gold,Silver";
    let refusal = ignoring(titles, &[]).unwrap_err();
    assert!(refusal.contains("--ignore-column Gold --ignore-column Silver"), "{refusal}");
    assert_eq!(ignoring(titles, &["gold", "4"]).as_deref(), Ok("ann"));
    for titles in [titles, ""] {
        assert_eq!(ignoring(titles, &["2", "3", "4"]).as_deref(), Ok("ann bob eve"));
    }
}

#[test]
fn declining_marketing_allows_transactional_mail() {
    for (titles, cells, expected) in [
        ("Accepts Email Marketing", "no", true),
        ("Email Marketing Consent", "UNSUBSCRIBED", true),
        ("Newsletter opt-out,bounced", "1,0", true),
        ("Newsletter opt-out,bounced", "1,1", false),
        ("Newsletter status", "bounced", false),
        ("Newsletter bounced", "yes", false),
        ("Newsletter,allowsTransactional", "no,no", false),
        ("Do Not Email", "1", false),
    ] {
        let (entries, _) = read(format!("email,{titles}\na@x.example,{cells}\n").as_bytes());
        assert_eq!(entries[0].allows_transactional, expected, "{titles}: {cells}");
    }
}

/// The address, source and reason of each entry of an import, and its notes.
fn imported(bytes: &[u8], takes_domains: bool) -> io::Result<(String, Notes)> {
    let template = Suppression { source: "import".into(), ..Suppression::default() };
    let (mut reader, mut found) = (ListReader::new(bytes, template, marked())?, Vec::new());
    reader.takes_domains = takes_domains;
    while let Some((_, Suppression { address, source, reason, .. })) = reader.next()? {
        found.push(format!("{address}:{source}:{reason}").replace("@x.example", ""));
    }
    Ok((found.join(" "), reader.into_notes()))
}

#[test]
fn the_json_of_ses_is_read_in_every_shape_and_encoding() {
    let one = r#"{"EmailAddress": "jörg@x.example", "Reason": "BOUNCE",
        "LastUpdateTime": 1586552585.077}"#;
    let two = r#"{"Attributes": {"MessageId": "}\"["}, "EmailAddress": "bob@x.example",
        "Reason": "COMPLAINT", "LastUpdateTime": "2020-04-10T23:03:05.077000+02:00"}"#;
    for (shape, lacks_pages) in [
        ("{LIST: [ONE, TWO]}", false),
        (r#"{LIST: [ONE, TWO], "NextToken": "t"}"#, true),
        (r#"{LIST: [ONE], "NextToken": "t"}{LIST: [TWO]} {LIST: []}"#, false),
        (r#"{"SuppressedDestination": ONE} {"SuppressedDestination": TWO}"#, false),
        ("[ONE, TWO]", false),
        ("ONE\r\nTWO\x1a", false),
    ] {
        let text = shape.replace("LIST", "\"SuppressedDestinationSummaries\"");
        let text = text.replace("ONE", one).replace("TWO", two);
        let with_mark = format!("\u{feff}{text}\u{feff}");
        let little: Vec<u8> = with_mark.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = with_mark.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), with_mark.as_bytes(), &little, &big] {
            let (found, notes) = imported(bytes, false).unwrap();
            assert_eq!(found, "jörg:bounce:BOUNCE bob:complaint:COMPLAINT", "{shape}");
            assert_eq!(notes.lacks_pages, lacks_pages, "{shape}");
            assert!(read(bytes).0.iter().all(|entry| entry.created_at == 1_586_552_585_077));
        }
    }
}

#[test]
fn an_entry_keeps_the_cause_that_its_line_gives() {
    for (titles, cells, expected) in [
        ("email,SuppressionReason", "SpamComplaint", "a:complaint:SpamComplaint"),
        ("email,type,description", "Hard bounce,550 no", "a:bounce:550 no"),
        ("email,status", "unsubscribed", "a:import:unsubscribed"),
        ("email,bounced,complained", "1,1", "a:complaint:complained"),
        ("email,bounced,complained", "1,0", "a:bounce:bounced"),
        ("email,reason,source", "complaint,crm", "a:crm:complaint"),
        ("email,name", "Bounce", "a:import:"),
        ("", "abuse", "a:complaint:abuse"),
    ] {
        let text = format!("{titles}\na@x.example,{cells}\n");
        assert_eq!(imported(text.as_bytes(), false).unwrap().0, expected, "{text}");
    }
}

#[test]
fn a_broken_address_is_not_read_as_a_whole_domain() {
    for (line, expected) in [
        ("*@x.example", [1, 1]),
        ("@x.example", [0, 1]),
        ("x.example", [0, 1]),
        ("*@x.example,bounce", [0, 1]),
        ("ann @x.example", [0, 0]),
        ("ann,@x.example", [0, 0]),
        ("Ann <@x.example>", [0, 0]),
    ] {
        for header in ["", "email,reason\n"] {
            let text = format!("{header}bob@x.example\n{line}\n");
            let count = |takes| imported(text.as_bytes(), takes).unwrap().1.domains.count;
            assert_eq!([false, true].map(count), expected, "{text}");
        }
    }
}
