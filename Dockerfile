# Three images from one build, and a fourth for installers.
#
#   docker build --target runtime -t keel .        only etcd, for production
#   docker build --target chart   -t keel:0.6.0 .  the same with etcdctl, for the chart in deploy/
#   docker build --target dev     -t keel:dev .    etcd, etcdctl, etcdutl, keel-sim, a shell, a package manager
#   .ci/release --image=REGISTRY                   laid out as etcd's own: root, three static programs, no shell
#
# The base images are arguments, for companies with registries of their own:
#   BUILD_BASE  has cargo, rustc, a C compiler, make, git, CA certificates, and glibc 2.36 or newer
#   DEV_BASE    has a shell, a package manager, and a C library no older than BUILD_BASE's
# The runtime image has no base: only the files that etcd needs are copied into it.
#
# With `--platform`, all of this runs on that platform, so on another machine the compiler is emulated, and takes
# hours. `--build-arg DIST=--built` takes programs that were built outside instead: see docs/getting-started/install.md.
ARG BUILD_BASE=rust:1.100-bookworm
ARG DEV_BASE=debian:bookworm

FROM ${BUILD_BASE} AS build
WORKDIR /src
COPY . .
# Reproducible builds: the paths are those of this stage, and the C compiler's date is fixed.
ENV CARGO_INCREMENTAL=0 SOURCE_DATE_EPOCH=0
# `--quick` for a faster build, `--built` for none: see `.ci/dist`.
ARG DIST=
RUN set -e; .ci/dist $DIST; \
    mkdir -p /out/bin /out/share; \
    cp target/dist/etcd target/dist/etcdctl target/dist/etcdutl /out/bin/; \
    cargo metadata --locked --format-version 1 \
      | target/dist/keel-sbom keel-cli > /out/share/etcd.cdx.json
# Licences: ours, those of the crates and of Rust's standard library, and those of the files that the runtime
# image takes from a Debian base. Another base may keep the last two elsewhere.
RUN set -e; to=/out/share/licenses/keel; mkdir -p $to; \
    cp LICENSE docs/licences.md $to/; \
    cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" \
      | target/dist/keel-sbom --licenses keel-cli > $to/crates.txt; \
    keep() { if [ -e "$1" ]; then cp -L "$1" "$to/$2"; fi; }; \
    keep "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" rust.html; \
    for name in libc6 libgcc-s1 ca-certificates; do keep /usr/share/doc/$name/copyright $name.txt; done; \
    for name in LGPL-2.1 GPL-3 MPL-2.0; do keep /usr/share/common-licenses/$name $name.txt; done
# The runtime image's file system: etcd, its loader and shared libraries, CA certificates, users, and
# directories for data and temporary files.
RUN set -e; root=/out/root; \
    mkdir -p $root/usr/local/bin $root/usr/local/share $root/etc/ssl/certs $root/tmp /out/data; \
    chmod 1777 $root/tmp; chmod 0700 /out/data; \
    cp /out/bin/etcd $root/usr/local/bin/; cp -R /out/share/* $root/usr/local/share/; \
    ldd /out/bin/etcd | grep -o '/[^ ]*' | while read -r lib; do \
      mkdir -p "$root$(dirname "$lib")"; cp -L "$lib" "$root$lib"; \
    done; \
    cp -L /etc/ssl/certs/ca-certificates.crt $root/etc/ssl/certs/; \
    echo 'root:x:0:0:root:/:/sbin/nologin' > $root/etc/passwd; \
    echo 'nonroot:x:65532:65532:nonroot:/etcd-data:/sbin/nologin' >> $root/etc/passwd; \
    echo 'root:x:0:' > $root/etc/group; \
    echo 'nonroot:x:65532:' >> $root/etc/group; \
    echo 'hosts: files dns' > $root/etc/nsswitch.conf

FROM scratch AS runtime
ARG VERSION=0.6.0
ARG REVISION=unknown
LABEL org.opencontainers.image.title="keel" \
      org.opencontainers.image.description="An etcd v3 server with a deterministic core" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /out/root/ /
# A new named volume gets the owner and mode of this directory.
COPY --from=build --chown=65532:65532 /out/data/ /etcd-data/
USER 65532:65532
# Without --data-dir, the server creates NAME.etcd here. With a read-only root, only this directory is writable.
WORKDIR /etcd-data
EXPOSE 2379 2380
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=5s --retries=3 \
    CMD ["/usr/local/bin/etcd", "healthcheck"]
CMD ["/usr/local/bin/etcd"]

# Pods have no shell, so `kubectl exec` runs etcdctl itself.
FROM runtime AS chart
COPY --from=build /out/bin/etcdctl /usr/local/bin/

# A stage of its own, so that the images above do not wait for it.
FROM build AS simulator
ARG DIST=
RUN set -e; .ci/dist --sim $DIST; to=/out/sim; \
    mkdir -p $to/bin $to/share/keel/sim/scenarios $to/share/licenses/keel; \
    cp target/dist/keel-sim $to/bin/; \
    cp -R sim/examples $to/share/keel/sim/; cp -R sim/scenarios/outages $to/share/keel/sim/scenarios/; \
    cargo metadata --locked --format-version 1 \
      | target/dist/keel-sbom keel-sim > $to/share/keel-sim.cdx.json; \
    cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" \
      | target/dist/keel-sbom --licenses keel-sim > $to/share/licenses/keel/keel-sim-crates.txt

FROM ${DEV_BASE} AS dev
ARG VERSION=0.6.0
ARG REVISION=unknown
LABEL org.opencontainers.image.title="keel-dev" \
      org.opencontainers.image.description="keel with its tools, a shell and a package manager" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/share/ /usr/local/share/
COPY --from=build /out/bin/ /usr/local/bin/
COPY --from=simulator /out/sim/ /usr/local/
# As in the runtime image, so that both can use the same volume.
RUN install -d -m 0700 -o 65532 -g 65532 /etcd-data
WORKDIR /etcd-data
EXPOSE 2379 2380
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=5s --retries=3 \
    CMD ["/usr/local/bin/etcd", "healthcheck"]
CMD ["/bin/bash"]

# The programs are those of the tarball, which `.ci/release` has built. Nothing runs here, so any machine builds the
# image for any platform.
FROM scratch AS etcd
ARG TARGETARCH
ARG VERSION=unknown
ARG REVISION=unknown
LABEL org.opencontainers.image.title="keel" \
      org.opencontainers.image.description="An etcd v3 server with a deterministic core, laid out as etcd's image" \
      org.opencontainers.image.licenses="Apache-2.0 AND LGPL-2.1-or-later" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY target/publish/linux-${TARGETARCH}/ /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# The image of a build without `--target`.
FROM dev
