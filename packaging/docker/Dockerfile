# Builds the image of `cargo xtask dist` without Rust on the host. In the root of the checkout:
#
#     docker build --file packaging/docker/Dockerfile --tag ottla:0.6.0 .
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends bash-static busybox-static umoci
RUN rustup component add llvm-tools
WORKDIR /src
COPY . .
RUN cargo xtask dist image --output /packages
RUN mkdir /layout && tar -xf /packages/*.oci.tar -C /layout && \
    umoci raw unpack --image "/layout:$(umoci list --layout /layout)" /rootfs

FROM scratch
COPY --from=build /rootfs /
ENV PATH=/usr/bin:/opt/kafka/bin
USER 1000:1000
EXPOSE 9092
VOLUME ["/var/lib/kafka/data"]
CMD ["/etc/kafka/docker/run"]
