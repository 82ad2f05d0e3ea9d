#!/usr/bin/env bash
# Builds packages, so that other machines need not compile Ottla: a .deb for Debian and Ubuntu, and an archive that runs from any folder. Both contain the
# program, links with the names of Kafka's tools, man pages, completions for bash, zsh and fish, and the systemd unit.
#
#   scripts/package.sh [FOLDER]              writes them to FOLDER (target/package)
#   OTTLA_BIN=PATH scripts/package.sh ...    packs this program, instead of building one
#   PACKAGE_LEVEL=1 scripts/package.sh ...   is quicker, but the packages are larger
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

FOLDER="${1:-$TARGET_DIR/package}"
LEVEL="${PACKAGE_LEVEL:-6}"
if [ -z "${OTTLA_BIN:-}" ]; then
    need_build_tools || die "some build tools are missing"
    build_ottla || exit
    OTTLA_BIN="$TARGET_DIR/release/ottla"
fi
need strip binutils || die "strip is missing"
mkdir -p "$FOLDER"
FOLDER="$(cd "$FOLDER" && pwd)"
STAGE="$(mktemp -d)"
trap 'rm -rf "$STAGE"' EXIT

VERSION="$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml")"
# Later packages have a higher version, so that apt replaces earlier ones. Without git, the date is that of today.
VERSION+="+$(git -C "$ROOT" log -1 --format=%cd.%h --date=format:%Y%m%d%H%M --abbrev=10 2>/dev/null || date +%Y%m%d%H%M)"

# Everything below /usr. The archive contains the same.
fill() {
    local usr="$1" tools tool name
    install -D "$OTTLA_BIN" "$usr/bin/ottla"
    strip "$usr/bin/ottla"
    tools="$("$usr/bin/ottla" man)"
    install "$ROOT"/deploy/image/rootfs/usr/bin/kafka-{run-class,server-stop} "$usr/bin/"
    mkdir -p "$usr"/share/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    "$usr/bin/ottla" completions bash >"$usr/share/bash-completion/completions/ottla"
    "$usr/bin/ottla" completions zsh >"$usr/share/zsh/vendor-completions/_ottla"
    "$usr/bin/ottla" completions fish >"$usr/share/fish/vendor_completions.d/ottla.fish"
    for tool in ottla $tools; do
        "$usr/bin/ottla" man "$tool" | gzip -9n >"$usr/share/man/man1/$tool.1.gz"
    done
    for tool in kafka-server-start $tools; do
        for name in "$tool" "$tool.sh"; do
            ln -s ottla "$usr/bin/$name"
            # bash and fish load completions by the command's name.
            ln -s ottla "$usr/share/bash-completion/completions/$name"
            ln -s ottla.fish "$usr/share/fish/vendor_completions.d/$name.fish"
        done
    done
    for name in kafka-run-class kafka-server-stop; do ln -s "$name" "$usr/bin/$name.sh"; done
    install -D -m 644 -t "$usr/share/doc/ottla" "$ROOT/README.md"
    install -D -m 644 -t "$usr/share/doc/ottla/docs" "$ROOT"/docs/*.md
    install -m 644 "$ROOT/LICENSE" "$usr/share/doc/ottla/copyright"
}

archive() {
    local name
    name="ottla-$VERSION-linux-$(uname -m)"
    cp -a "$STAGE/usr" "$STAGE/$name"
    install -D -m 644 -t "$STAGE/$name/systemd" "$ROOT"/deploy/systemd/*
    tar -C "$STAGE" --owner=0 --group=0 -c "$name" | gzip "-$LEVEL" >"$FOLDER/$name.tar.gz"
    rm -r "${STAGE:?}/$name"
    echo "$FOLDER/$name.tar.gz"
}

debian_package() {
    local file root="$STAGE/root"
    file="$FOLDER/ottla_${VERSION}_$(dpkg --print-architecture).deb"
    mkdir -p "$root/DEBIAN" "$STAGE/debian"
    mv "$STAGE/usr" "$root/usr"
    install -D -m 644 "$ROOT/deploy/systemd/server.properties" "$root/etc/ottla/server.properties"
    install -d "$root/usr/lib/systemd/system"
    sed 's|/usr/local/bin/|/usr/bin/|; s|^# /etc/systemd/system/ottla.service$|# systemctl edit ottla changes it.|' \
        "$ROOT/deploy/systemd/ottla.service" >"$root/usr/lib/systemd/system/ottla.service"
    # dpkg-shlibdeps reads the libraries' versions from the program. It needs a source package around it.
    printf 'Source: ottla\n\nPackage: ottla\nArchitecture: any\n' >"$STAGE/debian/control"
    local libraries
    libraries="$(cd "$STAGE" && dpkg-shlibdeps -O --ignore-missing-info root/usr/bin/ottla 2>/dev/null | sed -n 's/^shlibs:Depends=//p')" || true
    [ -n "$libraries" ] || die "dpkg-shlibdeps does not say which libraries the program needs"
    cat >"$root/DEBIAN/control" <<END
Package: ottla
Version: $VERSION
Architecture: $(dpkg --print-architecture)
Maintainer: The Ottla project <ottla@localhost>
Installed-Size: $(du -sk "$root/usr" | cut -f1)
Depends: $libraries
Recommends: ca-certificates
Section: net
Priority: optional
Description: message broker for Apache Kafka's clients
 One program that speaks Kafka's protocol and needs no Java and no ZooKeeper.
 It contains Kafka's command line tools. To run a broker as a service:
 systemctl enable --now ottla
END
    echo /etc/ottla/server.properties >"$root/DEBIAN/conffiles"
    install "$ROOT"/deploy/debian/* "$root/DEBIAN/"
    # xz makes the package a third smaller than zstd, and older dpkg reads it too.
    dpkg-deb --root-owner-group -Zxz "-z$LEVEL" --build "$root" "$file" >/dev/null
    echo "$file"
}

fill "$STAGE/usr"
archive
if has dpkg-deb && need dpkg-shlibdeps dpkg-dev; then
    debian_package
else
    echo "no .deb, because this machine is not Debian or Ubuntu"
fi
