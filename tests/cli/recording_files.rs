//! `record` with files as people save them.

use lockruntime::cli::{SUCCESS, USAGE_ERROR};
use serde_json::json;
use tests::RedisServer;

use crate::copying::{count_writes, result_key};
use crate::recording::record;

const PLAIN: &str = "name,id,receipt\nAna,007,1\n\"Lu, Bo\",é-2,\"{\"\"a\"\":\"\"b;\"\"}\"\n";

fn to_utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let units = std::iter::once(0xfeff).chain(text.encode_utf16());
    units.flat_map(to_bytes).collect()
}

#[test]
fn every_way_to_save_a_table_gives_the_same_keys_and_values() {
    let server = RedisServer::start();
    let raw = server.raw();
    let separated = |by: &str| PLAIN.replace(',', by);
    let texts = [
        PLAIN.to_owned(),
        separated(";"),
        separated("\t"),
        format!("\u{feff}{PLAIN}"),
        PLAIN.replace('\n', "\r\n"),
        PLAIN.replace('\n', "\r"),
        PLAIN.trim_end().to_owned(),
        PLAIN
            .replace("007,1", " 007\u{a0}, 1 ")
            .replace(",id,", ", id ,"),
        PLAIN.replace("007", " \"007\" "),
        PLAIN.replace("name,id,receipt", "Name,ID,\"Receipt\""),
        format!("Charges by id; receipt\nid,,\n\n{PLAIN}"),
        format!("Exported,2027-01-04\n{PLAIN}"),
        PLAIN.replacen('\n', ",\n", 1),
        PLAIN.replace('\n', ",\n").replacen(",\n", "\n", 1),
        PLAIN.replace("Ana", "\"Rua A, 5\nSala 2, fundos, Centro\""),
        format!("Account,12345,\n{PLAIN}"),
        PLAIN.replace("Ana", "ID"),
        format!("sep=;\n{}", separated(";")),
        PLAIN.replace('\n', "\n\n,,\n  \n"),
        PLAIN.replace("Ana", "\"A \"\"b\"\"\r\nc\""),
        PLAIN.replace("Ana", "5\" disk"),
        format!("{PLAIN}\u{feff}{PLAIN}"),
    ];
    let mut files = texts.map(String::into_bytes).to_vec();
    files.push(to_utf16(&separated("\t"), u16::to_le_bytes));
    files.push(to_utf16(PLAIN, u16::to_be_bytes));
    files.push(
        [
            b"Endere\xe7o",
            &PLAIN.as_bytes()[4..16],
            b"Jo\xe3o",
            &PLAIN.as_bytes()[19..],
        ]
        .concat(),
    );
    for file in files {
        raw.run::<()>(&["FLUSHALL"]);
        let options = ["--value", "receipt", "--write"];
        let output = record(&server.url(), "boleto:<id>", &file, &options);
        let shown = String::from_utf8_lossy(&file);
        assert_eq!(output.code, SUCCESS, "{shown:?}: {output:?}");
        assert_eq!(raw.keys(&result_key("*")).len(), 2, "{shown:?}");
        for (key, stored) in [
            ("boleto:007", " unknown\n1"),
            ("boleto:é-2", " unknown\n{\"a\":\"b;\"}"),
        ] {
            let found: Option<String> = raw.run(&["GET", &result_key(key)]);
            assert_eq!(found.as_deref(), Some(stored), "{shown:?}");
        }
    }
}

#[test]
fn a_mistake_names_its_line_and_cause_and_nothing_is_written() {
    let server = RedisServer::start();
    let large = format!("2,\"\"\"{}\"\"\",", "x".repeat(256 * 1_024));
    let rows: [(&[u8], &str); _] = [
        (b"\"INV-7 \",1,", "spaces around it"),
        (b"INV-7 ,1,", "spaces around it"),
        (b"\" 2\",1,", "spaces around it"),
        (b"2\x01,1,", "control character"),
        (b"'+5500123,1,", "marks text"),
        (br#"2, "{""n"":7}","#, "a space before its opening quote"),
        (
            br#"2, "{""n"":7,""m"":8}","#,
            "a space before its opening quote",
        ),
        (b"2,1,\"urgent\n3,1,pipe 3\"", "other rows in it"),
        (b"2,1,Lu,", "cells (3 and 4)"),
        (b"2.37909E+46,1,", "spreadsheet has rounded"),
        (b"\"2,37909E+46\",1,", "spreadsheet has rounded"),
        (b"1e+21,1,", "spreadsheet has rounded"),
        (b"2,2.37909E+46,", "spreadsheet has rounded"),
        (b"42.0,1,", "for a float"),
        (b"#N/A,1,", "has no id"),
        (b"Total,1,", "Total among numbers"),
        (b"'002,1,", "marks text"),
        (b" ,1,", "the column id has no id"),
        (b"Jo\xe3o,1,", "UTF-8"),
        (b"1,424242,", "another value on line 2"),
        (b"2,,", "the value is empty"),
        (b"2,r-424242,", "isn't JSON"),
        (large.as_bytes(), "the limit is 262144"),
        (b"2,1", "cells (3 and 2)"),
        (b"2,1,Lu, Bo", "cells (3 and 4)"),
        (b"2,1,\"Lu", "isn't closed"),
        (b"2,1,\"Lu\n3,1,\"Bo", "isn't closed"),
    ];
    let before = count_writes(&server.raw());
    for (row, cause) in rows {
        for end in ["\n", "\r\n", "\r"] {
            let lines: [&[u8]; 6] = [b"id,receipt,note", b"1,7,", b"", row, b"9,7,", b""];
            let file = lines.join(end.as_bytes());
            let options = ["--value", "receipt", "--write"];
            let output = record(&server.url(), "boleto:<id>", file, &options);
            assert_eq!(output.code, USAGE_ERROR, "{cause}: {output:?}");
            let message = output.complaints;
            assert!(
                message.contains("line 4: ") && message.contains(cause),
                "{cause}: {message}"
            );
            assert!(!message.contains("424242"), "{message}");
        }
    }
    assert_eq!(count_writes(&server.raw()), before);
}

#[test]
fn a_file_without_a_clear_table_is_refused() {
    let server = RedisServer::start();
    let cut_off = to_utf16("id\n12", u16::to_le_bytes);
    let files: [(&[u8], &str); _] = [
        (b"", "is empty"),
        (b"41,5\n42,6\n\nid,cents\n43,7\n", "line 1: this is as full"),
        (b"41,5,\nid,cents,note\n43,7,\n", "line 1: this is as full"),
        (
            b"ID,R-77,\ndate,id,Card Last4\n2027-01-04,42,1234\n",
            "line 2: this looks like a second",
        ),
        (
            b"id,cents,last4\n1,5,1234\ncents,id,last4\n7,2,1234\n",
            "line 3: this looks like a second",
        ),
        (
            b"id\tnote\n1\t\"urgent\n2\tb\n3\tpipe 3\"\n",
            "line 2: a double quote",
        ),
        (
            b"id\n12345678901234500\n12345678901234600\n",
            "line 2: all long ids",
        ),
        (b"id\nNULL\n", "line 2: the column id has no id"),
        (
            b"id\n1\n2\x00\r\x00\n\x00",
            "line 3: this row has a NUL byte",
        ),
        (b"id\n\n", "no rows"),
        (b"1\n2\n", "no column is called id"),
        (b"id|name\n1|a\n", "no column is called id"),
        (b"id,ID\n1,2\n", "two columns are called id"),
        (b"id\n1,234\n", "cells (1 and 2)"),
        (b"id\n1;paid\n", "a semicolon or a tab"),
        (b"id\n\"1\";\"paid\"\n", "a semicolon or a tab"),
        (b"1\n20\nid\n3\n", "line 1: this is as full as a row"),
        (
            b"ref,cents\nr-1,5\nid,cents\nr-2,7\n",
            "line 1: this is as full as a row",
        ),
        (
            b"id,cents\n1,5\ncents,id\n7,2\n",
            "line 3: this looks like a second header",
        ),
        (
            b"id,cents\n1,5\namount,ID\n7,2\n",
            "line 3: this looks like a second header",
        ),
        (b"name,id\na,\"12", "isn't closed"),
        (
            b"ord-99,2\nid,r\nord-100,3\n",
            "line 1: this is as full as a row",
        ),
        (
            b"id,a1\n1,5\na1,id\n7,2\n",
            "line 3: this looks like a second header",
        ),
        (b"PK\x03\x04\0\0", "workbook"),
        (cut_off.split_last().unwrap().1, "cut off"),
    ];
    for (file, cause) in files {
        let output = record(&server.url(), "boleto:<id>", file, &["--write"]);
        assert_eq!(output.code, USAGE_ERROR, "{cause}: {output:?}");
        assert!(output.complaints.contains(cause), "{cause}: {output:?}");
    }
}

#[test]
fn an_id_that_may_be_real_is_kept_and_a_doubtful_one_gets_a_warning() {
    let server = RedisServer::start();
    for (id, warnings) in [
        ("12e46", 0),
        ("550e8400-e29b", 0),
        ("23790123456000000012345678901234567890000015000", 0),
        ("42.00", 1),
        ("1.234.567", 1),
    ] {
        let json = record(&server.url(), "<id>", format!("id\n{id}\n"), &["--json"]).json();
        assert_eq!(json["source"]["firstKeys"], json!([id]));
        assert_eq!(json["warnings"].as_array().unwrap().len(), warnings, "{id}");
    }
}

#[test]
fn a_title_that_is_emptier_than_the_header_is_skipped() {
    let server = RedisServer::start();
    for file in [
        "Conta;12345678;\ndata;id;valor\n04/01/2027;42;9,90\n",
        "Account,12345678\r\n\r\nname,id,cents\r\nAna,42,5\r\n",
        "2027,,\nid,date,note\n42,,\n",
        "sep=;\nid\n42\n",
    ] {
        let output = record(&server.url(), "<id>", file, &["--json"]);
        assert_eq!(output.code, SUCCESS, "{file:?}: {output:?}");
        assert_eq!(output.json()["source"]["firstKeys"], json!(["42"]));
    }
}

#[test]
fn a_column_of_numbers_refuses_other_text_in_any_row() {
    let server = RedisServer::start();
    for id in ["46id", "Total", "total 7", "4-6", "46.00"] {
        for numbers in [if id == "Total" { 1 } else { 2 }, 300] {
            for place in [0, numbers] {
                let mut ids: Vec<_> = (1..=numbers).map(|it: usize| it.to_string()).collect();
                ids.insert(place, id.to_owned());
                let output = record(
                    &server.url(),
                    "<id>",
                    format!("id\n{}", ids.join("\n")),
                    &[],
                );
                let cause = format!("line {}: the column id has {id} among numbers", place + 2);
                assert_eq!(output.code, USAGE_ERROR, "{output:?}");
                assert!(output.complaints.contains(&cause), "{output:?}");
            }
        }
    }
}

#[test]
fn ids_that_are_not_numbers_may_have_any_form() {
    let server = RedisServer::start();
    for ids in [
        "ana@a.br bo@a.br cy@a.br di@a.br ed@a.br Jo.Lee+7@x-y.io o'neil@b.ie 42@qq.com",
        "K7Q2M 9XB4T A1B2C 7GH2K Z9Y8X ABCDE 12345 0A0A0",
        "V1StGXR8Z5jdHi6BmyT4a 3kTMd9xQ Uakgb_J5m9g-0JDMbcJqL -bc_ _9 zzzzzz",
        "1 2 3 4 5 -1001 -1002",
    ] {
        let file = format!("id\n{}\n", ids.replace(' ', "\n"));
        let output = record(&server.url(), "<id>", file, &["--json"]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        let count = ids.split(' ').count();
        assert_eq!(output.json()["source"]["distinctKeys"], count);
    }
}

#[test]
fn no_column_takes_a_damaged_id_and_no_advice_starts_with_dropping_its_row() {
    let server = RedisServer::start();
    for first in ["41", "ana@a.br"] {
        for row in [
            "'007,5",
            "a\u{1}b,5",
            ",5",
            "NULL,5",
            "\\N,5",
            "42,5,6",
            "cents,id",
        ] {
            let output = record(
                &server.url(),
                "<id>",
                format!("id,cents\n{first},5\n{row}\n"),
                &[],
            );
            assert_eq!(output.code, USAGE_ERROR, "{row}: {output:?}");
            let message = output.complaints.to_lowercase();
            for advice in ["delete the", "delete this", "delete lines"] {
                assert!(!message.contains(advice), "{message}");
            }
        }
    }
}

#[test]
fn a_header_in_another_encoding_is_named_as_the_cause() {
    let server = RedisServer::start();
    let output = record(&server.url(), "<Número>", b"N\xfamero\n42\n", &[]);
    for words in ["line 1: ", "another encoding than UTF-8"] {
        assert!(output.complaints.contains(words), "{output:?}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_long_line_and_many_title_rows_need_little_memory() {
    let server = RedisServer::start();
    let folder = tests::server::Folder::new("record");
    let path = folder.path().join("rows.csv");
    let titles = "a title of twenty b\n".repeat(200_000);
    std::fs::write(
        &path,
        format!("{}\n{titles}id,cents\n42,5\n", "x".repeat(20_000)),
    )
    .unwrap();
    let mut command = std::process::Command::new("sh");
    command.args([
        "-c",
        r#"ulimit -d 500000 && exec "$@""#,
        "sh",
        env!("CARGO_BIN_EXE_lockctl_program"),
    ]);
    command.args(["--url", &server.url(), "record", "<id>", "--ttl=1h"]);
    let output = command.arg(path).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn real_ids_of_two_kinds_are_recorded_as_the_refusal_says() {
    let server = RedisServer::start();
    let record = |file| record(&server.url(), "<id>", file, &["--write"]);
    let mixed = record("id\n41\n42\n42/1\n");
    assert_eq!(mixed.code, USAGE_ERROR, "{mixed:?}");
    assert!(mixed.complaints.contains("to a second file"), "{mixed:?}");
    for file in ["id\n41\n42\n", "id\n42/1\n"] {
        assert_eq!(record(file).code, SUCCESS, "{file}");
    }
    assert_eq!(server.raw().keys(&result_key("*")).len(), 3);
}
