# The image in place of etcd's. Build that of deploy/Dockerfile first.
# docker build -f deploy/etcd.Dockerfile -t raftmap/etcd:3.7.0-raftmap.0.6.0 deploy
ARG RAFTMAP=raftmap
FROM $RAFTMAP AS program

# Installers run etcd's own tools in the container.
FROM golang:1-bookworm AS tools
WORKDIR /src
RUN go mod init tools && go get go.etcd.io/etcd/etcdctl/v3@v3.6.17 go.etcd.io/etcd/etcdutl/v3@v3.6.17 \
    && CGO_ENABLED=0 go build -mod=mod -o /tools/ go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdutl/v3 \
    && cp /go/pkg/mod/go.etcd.io/etcd/etcdctl/v3@v3.6.17/LICENSE /LICENSE-etcd

# As etcd's image, it runs as root: kubeadm's keys belong to that user.
FROM debian:bookworm-slim
COPY --from=program /usr/local/bin/raftmap /usr/local/bin/
COPY --from=tools /tools/ /usr/local/bin/
COPY --from=tools /LICENSE-etcd /usr/local/share/doc/
RUN ln -s raftmap /usr/local/bin/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
