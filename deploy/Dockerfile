# docker build -f deploy/Dockerfile -t raftmap .
# With RAFTMAP_MEMBERS, as --members in docs/deploy.md, the server creates its data directory.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked && strip target/release/raftmap

# deploy/release builds this stage alone, with the program from its archive.
FROM debian:bookworm-slim
# As in /tmp, every user ID can create its own directory in /data. raftmap keeps that directory private.
RUN useradd --uid 10001 --no-create-home --shell /usr/sbin/nologin raftmap && install -d -o raftmap -g raftmap -m 1777 /data
COPY --from=build /src/target/release/raftmap /usr/local/bin/raftmap
# A number, so that Kubernetes can verify runAsNonRoot.
USER 10001
VOLUME /data
# Client, peer and metrics port, and the usual ones for clients of Redis and etcd.
EXPOSE 7000 7001 7002 6379 2379
ENTRYPOINT ["/usr/local/bin/raftmap"]
CMD ["serve", "--data", "/data/node", "--certs", "/certs", "--client-listen", "0.0.0.0:7000", "--peer-listen", "0.0.0.0:7001", "--metrics-listen", "0.0.0.0:7002"]
