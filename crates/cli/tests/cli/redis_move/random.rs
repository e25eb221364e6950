//! Fills a server with random data of all types, in the sizes at which Redis or raftmap change their encodings.

use std::time::UNIX_EPOCH;

use fastrand::Rng;
use raftmap_redis::DATABASES;
use redis::{Connection, Pipeline};

const KEYS: usize = 96;

struct Filling {
    rng: Rng,
    commands: Pipeline,
    now_ms: u64,
}

/// Prints its seed, which `SEED` sets.
pub(super) fn fill(server: &mut Connection) {
    let seed = std::env::var("SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap();
    let mut filling = Filling { rng: Rng::with_seed(seed), commands: Pipeline::new(), now_ms };
    for nth in 0..KEYS {
        filling.commands.cmd("SELECT").arg(nth % DATABASES);
        let key = [format!("{nth}:").into_bytes(), filling.word(20)].concat();
        filling.key(&key, nth % 7);
        std::mem::take(&mut filling.commands).exec(server).unwrap();
    }
}

impl Filling {
    /// A number, a text that compresses well, or any bytes.
    fn word(&mut self, bytes_max: usize) -> Vec<u8> {
        let bytes = self.rng.usize(..=bytes_max);
        match self.rng.u8(..3) {
            0 => (self.rng.i64(..) >> self.rng.u32(..64)).to_string().into(),
            1 => vec![self.rng.u8(b'a'..=b'z'); bytes],
            _ => (0..bytes).map(|_| self.rng.u8(..)).collect(),
        }
    }

    fn words(&mut self) -> Vec<Vec<u8>> {
        let shapes = [(3, 8), (3, 16_000), (120, 8), (140, 200), (20, 5000), (1500, 30)];
        let (len_max, bytes_max) = self.rng.choice(shapes).unwrap();
        let has_only_numbers = self.rng.u8(..8) == 0;
        let word =
            |_| if has_only_numbers { self.rng.i16(..).to_string().into() } else { self.word(bytes_max) };
        (0..len_max).map(word).collect()
    }

    fn future_ms(&mut self) -> u64 {
        self.now_ms + self.rng.u64(3_600_000..1 << 40)
    }

    fn key(&mut self, key: &[u8], kind: usize) {
        let words = self.words();
        match kind {
            0 => _ = self.commands.cmd("SET").arg(key).arg(words.concat()),
            1 => _ = self.commands.cmd("PFADD").arg(key).arg(words),
            2 => _ = self.commands.cmd("RPUSH").arg(key).arg(words),
            3 => _ = self.commands.cmd("SADD").arg(key).arg(words),
            4 => self.sorted_set(key, words),
            5 => self.hash(key, words),
            _ => self.stream(key, words),
        }
        if self.rng.bool() {
            let time_ms = self.future_ms();
            self.commands.cmd("PEXPIREAT").arg(key).arg(time_ms);
        }
    }

    fn sorted_set(&mut self, key: &[u8], members: Vec<Vec<u8>>) {
        self.commands.cmd("ZADD").arg(key);
        for member in members {
            let any = Some(f64::from_bits(self.rng.u64(..))).filter(|score| score.is_normal()).unwrap_or(0.0);
            let scores = [any, self.rng.f64(), self.rng.i8(..).into(), f64::INFINITY, f64::NEG_INFINITY];
            self.commands.arg(format!("{:e}", self.rng.choice(scores).unwrap())).arg(member);
        }
    }

    fn hash(&mut self, key: &[u8], values: Vec<Vec<u8>>) {
        // The first hash always has expiring fields.
        let has_expiry = self.rng.bool() || key.starts_with(b"5:");
        for (nth, value) in values.into_iter().enumerate() {
            let (field, time_ms) = ([nth.to_string().into(), self.word(20)].concat(), self.future_ms());
            self.commands.cmd("HSET").arg(key).arg(&field).arg(value);
            if has_expiry && nth.is_multiple_of(3) {
                self.commands.cmd("HPEXPIREAT").arg(key).arg(time_ms).arg("FIELDS").arg(1).arg(field);
            }
        }
    }

    fn stream(&mut self, key: &[u8], values: Vec<Vec<u8>>) {
        let (mut ids, mut time_ms) = (Vec::new(), self.rng.u64(..u64::MAX - (1 << 60)) >> self.rng.u32(..64));
        for value in values {
            time_ms += 1 + (self.rng.u64(..) >> self.rng.u32(20..64));
            ids.push(format!("{time_ms}-{}", self.rng.u64(..) >> self.rng.u32(..64)));
            self.commands.cmd("XADD").arg(key).arg(ids.last()).arg("job").arg(value);
            for _ in 0..self.rng.usize(..8).saturating_sub(5) {
                let pair = (self.word(5), self.word(70));
                self.commands.arg(pair);
            }
        }
        for nth in 0..self.rng.usize(..4) {
            let group = [nth.to_string().into(), self.word(8)].concat();
            self.commands
                .cmd("XGROUP")
                .arg("CREATE")
                .arg(key)
                .arg(&group)
                .arg(self.rng.choice(["0", "0", "$"]));
            for _ in 0..self.rng.usize(..12) {
                self.use_group(key, &group, &ids);
            }
        }
        for _ in 0..self.rng.usize(..3) {
            self.commands.cmd("XDEL").arg(key).arg(self.rng.choice(&ids));
        }
        if self.rng.u8(..3) == 0 {
            self.commands.cmd("XTRIM").arg(key).arg("MAXLEN").arg(self.rng.choice([0, ids.len() / 2]));
        }
    }

    fn use_group(&mut self, key: &[u8], group: &[u8], ids: &[String]) {
        let (consumer, id) =
            (self.rng.choice(["ann", "bob", "", "7"]), &ids[self.rng.usize(..ids.len().min(9))]);
        match self.rng.u8(..5) {
            0 => self.commands.cmd("XGROUP").arg(("CREATECONSUMER", key, group, consumer)),
            1 => self.commands.cmd("XACK").arg((key, group, id)),
            2 => self.commands.cmd("XCLAIM").arg((key, group, consumer, 0, id, "IDLE", 5000)),
            _ => {
                let count = self.rng.usize(1..=ids.len());
                self.commands
                    .cmd("XREADGROUP")
                    .arg(("GROUP", group, consumer, "COUNT", count, "STREAMS", key, ">"))
            }
        };
    }
}
