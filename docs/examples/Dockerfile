# The first stage of this Dockerfile compiles the wheel, so the final image needs no Rust. The
# Dockerfile expects a fresh clone of fencelock in the folder `fencelock`, beside your `app.py`.
#
# Use the same Debian release in both stages, because the wheel depends on that release's C library.
# Keep `CMD` in list form, so that your program receives SIGTERM. The Dockerfile's commands are
# tested only outside a container, not with Docker or these base images.
FROM python:3.15-trixie AS build
COPY --from=rust:1.100-trixie /usr/local/cargo /usr/local/cargo
COPY --from=rust:1.100-trixie /usr/local/rustup /usr/local/rustup
ENV RUSTUP_HOME=/usr/local/rustup PATH=/usr/local/cargo/bin:$PATH
WORKDIR /build
COPY fencelock fencelock
RUN pip wheel --no-deps --wheel-dir wheels ./fencelock

FROM python:3.15-slim-trixie
WORKDIR /app
COPY --from=build /build/wheels wheels
RUN pip install --no-index wheels/*.whl
COPY app.py .
CMD ["python", "app.py"]
