//! Bitmaps and HyperLogLogs. Except for the limit, the expected replies are those of Redis.

use super::{Database, words};

#[test]
fn bits_are_counted_found_and_combined() {
    Database::new().check(
        r"BITCOUNT filter -> 0
        BITPOS filter 0 -> 0
        MSET a queue b job -> OK
        BITCOUNT a -> 22
        BITCOUNT a 2 10 BIT -> 5
        BITCOUNT a -7 -8 -> 0
        BITPOS a 1 -1 -> 33
        BITOP XOR c a b none -> 5
        GET c -> \x1b\x1a\x07ue
        BITOP ONE c a b b -> 5
        GET c -> \x11\x10\x05ue
        BITOP AND c none -> 0
        SETBIT c 7 0 -> 0
        BITOP NOT c c -> 1
        BITPOS c 0 -> 8
        BITPOS c 0 0 -1 -> -1",
    );
}

#[test]
fn hyperloglogs_count_as_those_of_redis() {
    let mut database = Database::new();
    database.run(&format!("PFADD dense {}", words(5000, |nth| nth.to_string())));
    database.check(
        r"PFCOUNT logins -> 0
        PFADD logins 7 someone@example.com -> 1
        PFADD logins 7 -> 0
        GET logins -> HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80^{\x84[y\x80F\x07
        PFCOUNT logins -> 2
        PFCOUNT dense -> 4985
        PFMERGE logins dense none -> OK
        PFCOUNT logins -> 4986
        APPEND dense x -> 12305
        PFADD dense 1 -> WRONGTYPE Key is not a valid HyperLogLog string value.",
    );
}

#[test]
fn strings_grow_up_to_the_limit_of_values() {
    let database = Database::new();
    let mut draft = database.draft();
    let mut run = |line: &str| super::run_on(&mut draft, line);
    assert_eq!(run("SETRANGE a 16777214 x"), "16777215");
    assert_eq!(run("APPEND a x"), "16777216");
    assert_eq!([run("SETBIT a 134217727 1"), run("GETBIT a 4294967295")], ["0", "0"]);
    let append = format!("APPEND a {}", "x".repeat(4 << 20));
    for line in ["SETRANGE a 30000000 x", "SETBIT a 4294967295 1", "BITFIELD a SET u8 #30000000 1", &append] {
        assert!(run(line).contains("--redis-value-bytes-max"), "{line:.30}");
    }
}
