//! Tests of the Lua libraries. Unless a test says otherwise, the expected results are those of Redis.

use std::cell::Cell;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use raftmap_redis_data::limits::Limits;
use raftmap_redis_data::reply::Reply;

use super::engine::{compile, engine, evaluate};
use super::stack::on_large_stack;
use super::{Script, ScriptCall, budget, spawn};

/// Runs a script that uses no commands. Returns its text, with escapes for bytes that are not printable, or its error.
fn run_with(limits: Limits, code: &str, arguments: Vec<Bytes>) -> Result<String, String> {
    let (sender, result) = mpsc::channel();
    let script = Arc::new(Script::parse(code.as_bytes()).unwrap());
    let call = ScriptCall { script, keys: Vec::new(), arguments, writes: false };
    let run = move || {
        let _budget = budget::begin(&limits);
        let lua = engine().unwrap();
        evaluate(&lua, &compile(&lua, &call.script.code).unwrap(), &call)
    };
    spawn(|| on_large_stack(run).unwrap(), move |result| sender.send(result).unwrap());
    match result.recv_timeout(Duration::from_secs(60)).unwrap().map_err(|stopped| stopped.0.into_owned())? {
        Reply::Bulk(text) => Ok(text.escape_ascii().to_string().replace("\\\"", "\"").replace("\\'", "'")),
        Reply::Integer(number) => Ok(number.to_string()),
        Reply::Error(error) => Err(error.into_owned()),
        other => panic!("{code}: {other:?}"),
    }
}

/// Runs a script with 8 MiB of memory.
fn run(code: &str) -> Result<String, String> {
    run_with(
        Limits { value_bytes_max: 1 << 20, write_bytes_max: 2 << 20, ..Limits::default() },
        code,
        Vec::new(),
    )
}

fn assert_values(cases: &[(&str, &str)]) {
    for (expression, expected) in cases {
        assert_eq!(run(&format!("return {expression}")).as_deref(), Ok(*expected), "{expression}");
    }
}

fn assert_errors(cases: &[(&str, &str)]) {
    for (code, expected) in cases {
        let result = run(code);
        assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{code}: {result:?}");
    }
}

#[test]
fn json_strings_keep_their_bytes() {
    assert_values(&[
        (r#"cjson.decode('"\244\143\184\129\255"')"#, r"\xf4\x8f\xb8\x81\xff"),
        (r#"cjson.decode([["\udbff\ude41\u00e4\u0000"]])"#, r"\xf4\x8f\xb9\x81\xc3\xa4\x00"),
        (r#"cjson.decode([["\b\f\n\r\t\/\\\""]])"#, r#"\x08\x0c\n\r\t/\\""#),
        (r#"cjson.decode('"a\nb"')"#, r"a\nb"),
    ]);
}

#[test]
fn json_numbers_are_exact() {
    assert_values(&[
        ("('%.17g'):format(cjson.decode('51.248178375505404'))", "51.248178375505404"),
        (
            "table.concat(cjson.decode('[1e400, -Infinity, NaN, +1, 01, 0x1F, 1., -.5]'), ' ')",
            "inf -inf nan 1 1 31 1 -0.5",
        ),
        ("cjson.encode(cjson.decode('-0.0'))", "-0"),
    ]);
    for number in ["NaN", "-inf", "+1", "01", "0x1F"] {
        let code = format!("cjson.decode_invalid_numbers(false) cjson.decode('{number}')");
        assert_errors(&[(&code, "expected a value at character 1")]);
    }
}

#[test]
fn json_tables_round_trip() {
    assert_values(&[
        (
            r#"cjson.encode(cjson.decode('{"name":"a","id":1,"tags":[],"zeta":2,"b":3,"price":1.5}'))"#,
            r#"{"zeta":2,"name":"a","tags":{},"id":1,"price":1.5,"b":3}"#,
        ),
        (
            r#"cjson.encode(cjson.decode(' [ {"a" : [null, true]} , false ]\r\n'))"#,
            r#"[{"a":[null,true]},false]"#,
        ),
        ("#cjson.encode(cjson.decode(('['):rep(1000) .. (']'):rep(1000)))", "2000"),
        ("cjson.encode({[1700000000000] = 1})", r#"{"1700000000000":1}"#),
    ]);
}

/// The messages are not those of Redis.
#[test]
fn invalid_json_is_refused_with_its_position() {
    assert_errors(&[
        ("cjson.decode('')", "expected a value at character 1"),
        ("cjson.decode('[1,]')", "expected a value at character 4"),
        ("cjson.decode('[.5]')", "expected a value at character 2"),
        ("cjson.decode('[1 2]')", "expected a comma or the end of the list at character 4"),
        ("cjson.decode('[1] x')", "expected the end at character 5"),
        ("cjson.decode('{1:2}')", "expected a key at character 2"),
        (r#"cjson.decode('{"a" 2}')"#, "expected a colon at character 6"),
        (r#"cjson.decode('{"a":2]')"#, "expected a comma or the end of the object at character 7"),
        (r#"cjson.decode('"a\0"')"#, "expected the end of the string at character 3"),
        (r#"cjson.decode([["a\ud800\u0041"]])"#, "expected a valid escape at character 3"),
        ("cjson.decode(('['):rep(1001))", "Found too many nested data structures (1001)"),
    ]);
}

#[test]
fn message_pack_loses_nothing() {
    assert_values(&[
        ("cmsgpack.pack({1, nil, 3, x = 4})", r"\x83\x01\x01\x03\x03\xa1x\x04"),
        ("cmsgpack.pack({1, 2})", r"\x92\x01\x02"),
        ("cmsgpack.pack(1.5, 0.1)", r"\xca?\xc0\x00\x00\xcb?\xb9\x99\x99\x99\x99\x99\x9a"),
        (r"#cmsgpack.unpack(('\145'):rep(1000) .. '\1')", "1"),
    ]);
}

#[test]
fn structs_have_the_layout_of_redis() {
    assert_values(&[
        ("struct.pack('>Lh', 2^63 + 2^20, -2)", r"\x80\x00\x00\x00\x00\x10\x00\x00\xff\xfe"),
        ("struct.pack('>!8bi3', 1, 2)", r"\x01\x00\x00\x00\x00\x02"),
        ("struct.size('!8bi6') .. ' ' .. struct.size('!4bd')", "12 12"),
        ("(struct.unpack('c1c0', '2ab'))", "ab"),
    ]);
    assert_errors(&[
        ("struct.unpack('x', '')", "data string too short"),
        ("struct.size('c99999999999999999999999')", "overflow"),
    ]);
}

#[test]
fn large_numbers_are_encoded_and_decoded_as_in_redis() {
    assert_values(&[
        (
            "cjson.encode({99999999999999, 123456789012345, 1e15})",
            "[99999999999999,1.2345678901234e+14,1e+15]",
        ),
        ("cjson.encode({[1700000000000001] = -12345678901234})", r#"{"1.7e+15":-12345678901234}"#),
        ("cjson.encode_number_precision(3) and cjson.encode({999, -999, 1234})", "[999,-999,1.23e+03]"),
        ("cjson.encode_invalid_numbers('null')", "null"),
        ("bit.tohex(123456789012345678)", "ba630f35"),
        (r"cmsgpack.unpack('\207' .. ('\255'):rep(8))", "-1"),
        ("cmsgpack.pack(-2^63, 2^63)", r"\xd3\x80\x00\x00\x00\x00\x00\x00\x00\xca_\x00\x00\x00"),
        (r"table.concat({cmsgpack.unpack_limit('\1\2', 0)}, ' ')", "1 2"),
    ]);
}

#[test]
fn typed_replies_are_recognized_by_their_fields() {
    assert_values(&[
        ("{big_number = '12345678901234567890'}", "12345678901234567890"),
        ("{verbatim_string = {format = 'txt', string = 'a'}}", "a"),
        ("{err = 1, ok = 2, double = '3', big_number = '4'}", "4"),
    ]);
}

#[test]
fn bit_operations_round_their_arguments() {
    assert_values(&[(
        "table.concat({bit.tobit(1.5), bit.tobit(2.5), bit.tobit(-1.5), bit.tobit(0.7)}, ' ')",
        "2 2 -2 1",
    )]);
}

#[test]
fn scripts_catch_errors_of_libraries_as_text() {
    assert_values(&[("select(2, pcall(string.match, 'a', '(a'))", "unfinished capture")]);
    let expected = "bad: cannot decode JSON: expected a value at character 1";
    assert_values(&[
        ("'bad: ' .. select(2, pcall(cjson.decode, 'x'))", expected),
        (
            "select(2, xpcall(function() cjson.decode('x') end, function(e) return 'bad: ' .. e end))",
            expected,
        ),
        (
            "'bad: ' .. select(2, coroutine.resume(coroutine.create(function() cjson.decode('x') end)))",
            expected,
        ),
    ]);
}

#[test]
fn errors_name_the_line_of_the_script() {
    assert_errors(&[
        ("\ncjson.decode('x')", "user_script:2: cannot decode JSON"),
        ("\n\nstring.find(nil, 'x')", "user_script:3: bad argument #1 to 'find'"),
    ]);
}

/// A stack overflow ends the whole process.
#[test]
fn no_script_overflows_the_stack() {
    let nested = |innermost: &str| {
        run(&format!(
            "local function nest(n)
                if n == 0 then return {innermost} end
                return (('a'):gsub('a', function() return nest(n - 1) end))
            end
            return nest(190)"
        ))
    };
    let circle = "(function() local t = {} t.a = t return select(2, pcall(cjson.encode, t)) end)()";
    assert_eq!(nested(circle).unwrap(), "Cannot serialise a table: excessive depth (1001)");
    assert_eq!(nested(r"#cmsgpack.unpack(('\129\1'):rep(1000) .. '\1')").unwrap(), "1");
    assert_eq!(nested("#('a'):rep(50000):match(('a?'):rep(50000))").unwrap(), "50000");
    for function in ["find", "match", "gmatch", "gfind", "gsub"] {
        let code = format!("type = tostring string.{function}(('a'):rep(1e6), ('a?'):rep(1e6), 1)");
        assert_errors(&[(&code, "ERR pattern too complex")]);
    }
    assert_values(&[("(('-'):rep(1e6):find(('-'):rep(1e6), 1, true))", "1")]);
}

/// The encoders fill buffers outside of Lua, and a concatenation allocates its result in one step.
#[test]
fn a_script_cannot_catch_the_lack_of_memory() {
    let at_once = format!("return {}", ["text"; 100].join(" .. "));
    for greedy in [
        "struct.pack(('c0'):rep(200), unpack(all))",
        "cjson.encode(all)",
        "cmsgpack.pack(all)",
        "for i = 1, 20 do all[i] = text .. i end",
        &at_once,
        &format!("coroutine.resume(coroutine.create(function() {at_once} end))"),
    ] {
        let code = format!(
            "local text, all = ('a'):rep(2^20), {{}}
            for i = 1, 200 do all[i] = text end
            pcall(function() {greedy} end)
            return 'caught'"
        );
        assert_errors(&[(&code, "8388608 bytes of memory, a limit that grows with --redis-write-bytes-max")]);
    }
}

#[test]
fn garbage_does_not_count() {
    let code = "collectgarbage('stop')
        local text, last = ('a'):rep(2^20)
        for i = 1, 100 do last = text .. i end
        return #last";
    assert_eq!(run(code).unwrap(), "1048579");
}

/// An idle thread ends with its engines. Closing one runs the hook if a second has passed since its last run.
#[test]
fn an_engine_can_outlast_the_budget_of_its_thread() {
    thread_local! {
        static KEPT: Cell<Option<mlua::Lua>> = const { Cell::new(None) };
    }
    let thread = thread::spawn(|| {
        // As in a server, this is used before the budget, so it is destroyed after it.
        let lua = KEPT.take().unwrap_or_else(|| engine().unwrap());
        let budget = budget::begin(&Limits::default());
        budget::enforce(&lua).unwrap();
        drop(budget);
        KEPT.set(Some(lua));
        thread::sleep(Duration::from_millis(1100));
    });
    assert!(thread.join().is_ok());
}

/// With colliding hashes, these would exceed the limit of time by minutes.
#[test]
fn a_script_holds_100_000_similar_jobs() {
    let half = "t".repeat(500);
    let jobs = (100_000..200_000).map(|user| format!("{half}{user}{half}").into()).collect();
    assert_eq!(run_with(Limits::default(), "return #ARGV", jobs).unwrap(), "100000");
}

#[test]
#[ignore = "needs time: a job of 16 MiB"]
fn the_largest_job_is_decoded_changed_and_encoded() {
    let job = format!(r#"{{"text":"{}"}}"#, "t".repeat(16 << 20));
    let code = "local job = cjson.decode(ARGV[1])
        job.text, job.attempts = job.text .. '!', 1
        return #struct.pack('c0b', cjson.encode(cmsgpack.unpack(cmsgpack.pack(job))), 0) - #ARGV[1]";
    assert_eq!(run_with(Limits::default(), code, vec![job.into()]).unwrap(), "15");
}

#[test]
fn the_number_of_results_is_limited() {
    assert_errors(&[
        ("cmsgpack.unpack(('a'):rep(9000))", "too many results to unpack"),
        ("cmsgpack.unpack_limit(('a'):rep(9000), 9000)", "too many results to unpack"),
        ("struct.unpack(('b'):rep(9000), ('a'):rep(9000))", "too many results to unpack"),
    ]);
}

/// `load` reads all its input before it parses, so no script runs while the parser does.
#[test]
fn a_chunk_keeps_its_name_while_garbage_is_collected() {
    let code = "local parts = {'()', 'missing'}
        load(function() collectgarbage() return table.remove(parts) end, '=part')()";
    assert_errors(&[(code, "part:1: Script attempted to access")]);
}

/// CVE-2025-46819. Redis has no such limit.
#[test]
fn the_delimiter_of_a_long_string_is_limited() {
    assert_values(&[("[==[a]=]b]==]", "a]=]b")]);
    assert_errors(&[("assert(loadstring('return [' .. ('='):rep(2^20 + 1)))", "delimiter is too long")]);
}

/// CVE-2024-46981, CVE-2022-0543, CVE-2015-4335.
#[test]
fn scripts_get_no_finalizers_modules_or_bytecode() {
    for name in ["newproxy", "debug", "package", "require", "module", "io", "dofile", "loadfile"] {
        assert_errors(&[(&format!("return {name}"), "nonexistent global variable")]);
    }
    assert_errors(&[
        (r"assert(loadstring('\27Lua'))", "only source code"),
        (r"assert(load(('\27Lua'):gmatch('.')))", "only source code"),
    ]);
    assert!(compile(&engine().unwrap(), b"\x1bLua").unwrap_err().0.contains("binary chunk"));
}

/// CVE-2024-31449, CVE-2020-14147, CVE-2018-11218, CVE-2018-11219, CVE-2015-8080.
#[test]
fn libraries_check_extreme_sizes() {
    assert_values(&[
        ("bit.tohex(255, -2^31)", "000000FF"),
        ("#cmsgpack.pack(('a'):rep(7000):byte(1, -1))", "7000"),
    ]);
    assert_errors(&[
        ("struct.pack('i4294967297', 1)", "not between 1 and 8"),
        ("struct.unpack('b', 'a', 2^62)", "data string too short"),
        (r"struct.unpack('Lc0', ('\255'):rep(9))", "data string too short"),
    ]);
}

/// CVE-2014-5461.
#[test]
fn a_variadic_function_has_room_for_its_missing_arguments() {
    let parameters = "a, ".repeat(190);
    assert_values(&[(
        &format!("coroutine.wrap(function({parameters}...) return type(a, ...) end)()"),
        "nil",
    )]);
}

/// CVE-2025-46817.
#[test]
fn unpack_refuses_a_range_whose_length_overflows() {
    assert_errors(&[
        ("unpack({}, 0, 2^31 - 1)", "too many results"),
        ("unpack({}, -2^31, 2^31 - 1)", "too many results"),
    ]);
}

#[test]
fn encoding_at_the_limit_of_memory_does_not_panic() {
    let code = "collectgarbage('stop')
        local empty, nested, filler = setmetatable({}, {}), {}, nil
        for i = 1, 900 do nested = {empty, nested} end
        cjson.encode(1)
        while collectgarbage('count') < 65532 do filler = {filler} end
        return cjson.encode(nested)";
    // Without a budget, nothing stops the script before its allocations fail.
    let (sender, result) = mpsc::channel();
    let run = move || engine().unwrap().load(code).exec().map_err(|error| error.to_string());
    spawn(move || on_large_stack(run).unwrap(), move |result| sender.send(result).unwrap());
    let result = result.recv().unwrap();
    assert!(result.as_ref().err().is_none_or(|error| error.contains("not enough memory")), "{result:?}");
}
