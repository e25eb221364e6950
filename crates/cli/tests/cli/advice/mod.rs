//! Each server flag that an error or the troubleshooting page recommends works, under `raftmap serve` and under
//! `raftmap etcd`.

/// Makes two tests of each function that takes a [`server::Kind`].
macro_rules! under_both_commands {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[test]
            fn serve() {
                super::$test(super::Kind::Serve);
            }

            #[test]
            fn etcd() {
                super::$test(super::Kind::Etcd);
            }
        }
    )*};
}

mod coverage;
mod followed;
mod redis_access;
mod redis_limits;
mod server;
mod settings;
