//! Input files as editors, Windows and spreadsheets save them. Each is treated like the clean file, or rejected with
//! its name, the line and the cause.

use std::path::Path;

use crate::support::{OneServer, raftmap, run, run_with, write};

/// A text in the forms in which it can be saved, with the name of each.
fn saved_forms(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let marked = format!("\u{feff}{text}");
    let windows = marked.replace('\n', "\r\n");
    vec![
        ("unchanged", text.as_bytes().to_vec()),
        ("with a byte order mark", marked.clone().into_bytes()),
        ("with a byte order mark and CRLF", windows.clone().into_bytes()),
        ("with CR", text.replace('\n', "\r").into_bytes()),
        ("UTF-16, little-endian", windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16, big-endian", marked.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ("without a final newline", text.trim_end().as_bytes().to_vec()),
        ("with empty rows", format!("\n{}\n  \n", text.replace('\n', "\n\n")).into_bytes()),
    ]
}

fn config_check(folder: &Path, settings: &[u8]) -> crate::support::Ended {
    run(raftmap().args(["config", "check"]).arg(write(folder, "raftmap.toml", settings)))
}

#[test]
fn settings_mean_the_same_however_they_are_saved_and_written() {
    let folder = tempfile::tempdir().unwrap();
    let clean = "data = \"none\"\ninsecure = true\nlog-mib = 128\nlog-format = \"json\"\n";
    // Messages quote words as they were written.
    let config_check = |settings: &[u8]| config_check(folder.path(), settings).text().to_lowercase();
    let expected = config_check(clean.as_bytes());
    for (form, bytes) in saved_forms(clean) {
        assert_eq!(config_check(&bytes), expected, "{form}");
    }
    for written in [
        "Data = \"none\"\nINSECURE = \"True\"\nlog_mib = 128\nlog-format = \"JSON \"\n",
        "\tdata\t=\t\"none\"  \ninsecure = true\t\nlog-mib = \" 128\"\nlog-format = 'json'",
    ] {
        assert_eq!(config_check(written.as_bytes()), expected, "{written}");
    }
}

#[test]
fn invalid_settings_are_reported_with_file_line_and_cause() {
    let folder = tempfile::tempdir().unwrap();
    for (text, parts) in [
        (&b"insecure = true\ndata = \x93none\x94"[..], ["line 2", "save the file as UTF-8"]),
        ("insecure = true\ndata = “none”".as_bytes(), ["line 2", "“ is a typographic quote"]),
        ("data\u{a0}= \"none\"".as_bytes(), ["line 1", "no-break or wide space"]),
        (b"data = \"none\"\r\n\r\nlog-mb = 3", ["raftmap.toml, line 3", "unknown setting"]),
        (b"log-mib = 3\nLOG_MIB = 4", ["line 2", "set twice"]),
    ] {
        let ended = config_check(folder.path(), text);
        assert!(matches!(ended.code, Some(1 | 2)), "{ended:?}");
        for part in ["raftmap.toml"].iter().chain(&parts) {
            assert!(ended.err.contains(part), "{part}: {}", ended.err);
        }
    }
}

#[test]
fn tokens_and_endpoints_are_accepted_however_they_are_saved() {
    let folder = tempfile::tempdir().unwrap();
    // With the additional lines that `raftmap token` prints.
    let printed = run(raftmap().args(["token", "till"])).text();
    let hash = printed.split('"').nth(1).unwrap();
    let users =
        format!("[roles.all]\nread = [\"\"]\n[users.till]\nroles = [\"all\"]\ntokens = [\"{hash}\"]\n");
    // A users file as Notepad saves it.
    let users: Vec<u8> = format!("\u{feff}{}", users.replace('\n', "\r\n"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let users = write(folder.path(), "users.toml", users);
    let one = OneServer::start_with(&["--client-auth", "optional", "--users", users.to_str().unwrap()]);
    let endpoint = &one.cluster.endpoints()[0];
    let get = |token: &[u8], endpoints: &str| {
        let token = write(folder.path(), "token", token);
        let mut command = raftmap();
        command.env("RAFTMAP_TOKEN_FILE", token).env("RAFTMAP_CA", one.cluster.certs_dir().join("ca.pem"));
        run(command.env("RAFTMAP_ENDPOINTS", endpoints).args(["get", "nothing"]))
    };
    for (form, bytes) in saved_forms(&printed) {
        assert!(get(&bytes, endpoint).failure(4).contains("no such key"), "{form}");
    }
    for list in
        [format!("\u{feff}{endpoint}\r\n"), format!("“{endpoint}”; "), format!(" {endpoint}\n{endpoint} ,")]
    {
        get(printed.as_bytes(), &list).failure(4);
    }
}

#[test]
#[ignore = "needs time: many rounds"]
fn imports_give_the_same_entries_however_they_are_saved() {
    let one = OneServer::start();
    for (name, clean) in [
        ("a.tsv", "größe\t12\ntea\t15\n"),
        ("a.csv", "Key;Value\ngröße;12\n\"tea\";15\n"),
        ("b.csv", "sep=,\nkey,value,\ngröße,12,\ntea,15,\n"),
        ("a.jsonl", "{\"key\":\"größe\",\"value\":\"12\"}\n{\"key\":\"tea\",\"value\":\"15\"}\n"),
        ("a.json", "[\n{\"key\":\"größe\",\"value\":\"12\"},\n{\"key\":\"tea\",\"value\":\"15\"}\n]\n"),
        (
            "consul.json",
            "[\n{\"key\":\"größe\",\"flags\":0,\"value\":\"MTI=\"},\n{\"key\":\"tea\",\"flags\":0,\"value\":\"MTU=\"}]\n",
        ),
        (
            "etcd.json",
            "{\"header\":{},\n\"kvs\":[{\"key\":\"Z3LDtsOfZQ==\",\"value\":\"MTI=\"},{\"key\":\"dGVh\",\"value\":\"MTU=\"}]}\n",
        ),
    ] {
        for (form, bytes) in saved_forms(clean) {
            run(&mut one.command(["del", "größe", "tea"])).text();
            run(one.command(["import"]).arg(one.file(name, &bytes))).text();
            let found = run(&mut one.command(["scan", "--json"])).text();
            assert_eq!(one.run("count").text(), "2\n", "{name}, {form}: {found}");
            assert!(
                found.contains("\"größe\"") && found.contains("\"12\"") && found.contains("\"15\""),
                "{name}, {form}: {found}"
            );
        }
    }
    let unmarked: Vec<u8> = "tea\t12\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let cut = [b"\xff\xfe", &unmarked[..unmarked.len() - 1]].concat();
    for (text, cause) in [(unmarked, "UTF-16 without a byte-order mark"), (cut, "invalid UTF-16")] {
        let error = run_with(&mut one.command(["import", "-"]), &text).failure(1);
        assert!(error.contains(cause), "{error}");
    }
    let commands: Vec<u8> = "put a 1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let error = run_with(&mut one.command(["shell"]), &commands).failure(2);
    assert!(error.contains("is UTF-16: save the commands as UTF-8"), "{error}");
}
