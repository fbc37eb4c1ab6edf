# Builds a Patina image from its npm package. See docs/operations/containers.md.

FROM debian:12-slim AS build
# Debian's Node is used only in this stage. Patina bundles its own Node, which needs libatomic.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libatomic1 npm
COPY patina-*.tgz /tmp/patina.tgz
ENV XDG_CACHE_HOME=/var/cache
# If the package was built only for another architecture, setup compiles with Node's headers.
RUN npm install -g /tmp/patina.tgz \
  && cd /usr/local/lib/node_modules/patina/node_modules/node-linux-* \
  && ln -s "$PWD/bin/node" /usr/local/bin/node \
  && patina --version \
  && rm -r include

FROM debian:12-slim
RUN apt-get update && apt-get install -y --no-install-recommends libatomic1 \
  && rm -r /var/lib/apt/lists/* \
  && useradd --system --uid 10001 --home-dir /var/lib/patina --shell /usr/sbin/nologin patina \
  && install -d -o patina -g patina /var/lib/patina /etc/patina/tls
COPY --from=build /usr/local /usr/local
COPY --from=build /var/cache/patina /var/cache/patina
ENV XDG_CACHE_HOME=/var/cache NODE_COMPILE_CACHE=/var/cache/patina/compile-cache
USER patina
WORKDIR /etc/patina
# "Healthy" means ready for traffic. The start period allows for loading a checkpoint at first startup.
HEALTHCHECK --interval=5s --timeout=5s --start-period=600s CMD ["node", "-e", "require('http').get('http://127.0.0.1:9090/readyz', ({ statusCode }) => process.exit(statusCode === 200 ? 0 : 1))"]
# Bypass the launcher, so that the supervisor receives the signal from `docker stop` directly.
ENTRYPOINT ["node", "/usr/local/lib/node_modules/patina/dist/bin/cli.js"]
CMD ["run", "--config", "/etc/patina/patina.toml"]
