# An image with the program `palisade`, for nodes and for commands. The program is static, so `COPY --from` puts it into any image.
#
#   docker build -t palisade .      compiles the program; needs access to an image registry
#   scripts/image.sh                uses a program that is already compiled; needs no registry

# This image has Rust, a C compiler and Python.
ARG BUILD_IMAGE=rust:1.100-bookworm
# This image has /tmp, the system's certificate authorities, and a libc for `true` and for your own programs.
ARG BASE_IMAGE=gcr.io/distroless/cc-debian12

FROM ${BUILD_IMAGE} AS build
# With `no`, the build takes less than half the time. It optimizes for size, so the program is slower.
ARG PGO=yes
# The commit that `palisade --version` shows. The Git history isn't copied.
ARG PALISADE_BUILD_COMMIT=
WORKDIR /src
COPY . .
# scripts/image.sh puts a compiled program and its licenses into prebuilt/. Otherwise they are made here.
RUN mkdir -p data prebuilt \
    && if [ ! -x prebuilt/palisade ]; then \
        if [ "$PGO" = no ]; then \
            program=$(CARGO_PROFILE_RELEASE_OPT_LEVEL=s CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1 scripts/build-static.sh); \
        else \
            rustup component add llvm-tools && program=$(scripts/optimize.sh); \
        fi \
        && python3 scripts/notices.py "$program" > prebuilt/THIRD-PARTY-NOTICES \
        && cp "$program" LICENSE-APACHE LICENSE-MIT prebuilt/ \
        && chmod -R a+rX prebuilt; \
    fi

FROM ${BASE_IMAGE}
COPY --from=build /src/prebuilt/palisade /usr/local/bin/palisade
COPY --from=build /src/prebuilt/LICENSE-APACHE /src/prebuilt/LICENSE-MIT /src/prebuilt/THIRD-PARTY-NOTICES /usr/share/doc/palisade/
# The base image has no commands. `true` is added so that `palisade lock NAME -- true` can test a cluster.
COPY --from=build /bin/true /usr/local/bin/true
# Create empty mount points that belong to the user 65532. A new volume gets the owner of the directory where it is mounted.
COPY --from=build --chown=65532:65532 /src/data /var/lib/palisade
COPY --from=build --chown=65532:65532 /src/data /etc/palisade/key
COPY --from=build --chown=65532:65532 /src/data /etc/palisade/context
USER 65532:65532
# Clients use the first port, and other nodes the second.
EXPOSE 7170 7171
# On SIGTERM, a leader transfers its leadership before it exits.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/palisade"]
