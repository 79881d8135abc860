# kvorum, built from this source:  docker build -f deploy/Dockerfile -t kvorum .

FROM rust:1.100-slim-trixie AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked --package kvorum

FROM debian:trixie-slim
RUN useradd --uid 1000 --create-home --home-dir /data --shell /usr/sbin/nologin kvorum
# Object stores are reached over HTTPS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /source/target/release/kvorum /usr/local/bin/kvorum
USER kvorum
WORKDIR /data
VOLUME /data
ENV KVORUM_DIR=/data/node
# Cluster clients, replica reads, other nodes, one Redis, HTTP; of a router: clients and HTTP.
EXPOSE 7001 7051 7101 7151 7201 7251 7379 7380
ENTRYPOINT ["kvorum"]
CMD ["node"]
