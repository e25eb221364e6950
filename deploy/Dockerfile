# docker build -f deploy/Dockerfile -t raftmap .
# With RAFTMAP_MEMBERS, as --members in docs/deploy.md, the server creates its data directory.
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked && strip target/release/raftmap

# The binary needs only glibc and libgcc_s. deploy/release builds this stage alone, with the program from its archive.
FROM debian:bookworm-slim
RUN useradd --uid 10001 --no-create-home --shell /usr/sbin/nologin raftmap && install -d -o raftmap -g raftmap -m 700 /data
COPY --from=build /src/target/release/raftmap /usr/local/bin/raftmap
USER raftmap
VOLUME /data
# Client, peer and metrics port, and the usual one for --redis-listen.
EXPOSE 7000 7001 7002 6379
ENTRYPOINT ["/usr/local/bin/raftmap"]
CMD ["serve", "--data", "/data/node", "--certs", "/certs", "--client-listen", "0.0.0.0:7000", "--peer-listen", "0.0.0.0:7001", "--metrics-listen", "0.0.0.0:7002"]
