#!/usr/bin/env bash
# Builds the archive, the Debian package and the wheel of the program, all from one binary, and prints their paths.
# docs/install.md says what each has. clients/package builds the packages of the clients.
#
#   scripts/package.sh OUT_DIR [PROGRAM]      [default: compile the program with scripts/optimize.sh]
#
# Needs: cargo, binutils, dpkg-deb and python3.
set -euo pipefail
umask 022
scripts=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
out=$(realpath -m "${1:?usage: scripts/package.sh OUT_DIR [PROGRAM]}")
hash strip readelf dpkg-deb python3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

archive=$("$scripts/archive.sh" "$out" "${@:2}")
echo "$archive"
cd "$work"
tar --extract --gzip --strip-components=1 --file "$archive"
version=$(./palisade --version | cut -d ' ' -f 2)
if [[ $(readelf --dynamic palisade) == *'(NEEDED)'* ]]; then
    echo "warning: the program isn't static, so it needs a glibc as new as this machine's; use scripts/build-static.sh" >&2
    glibc=$(readelf --version-info palisade | grep -oP 'GLIBC_\K\d+\.\d+' | sort --version-sort | tail -n 1)
    depends="libc6 (>= $glibc), libgcc-s1, passwd"
    platforms=manylinux_${glibc/./_}_$(uname -m)
else
    depends=passwd
    # pip before 20.3 knows only the first name.
    platforms=manylinux2014_$(uname -m).manylinux_2_17_$(uname -m).musllinux_1_1_$(uname -m)
fi

install -D palisade deb/usr/bin/palisade
install -D -m 644 -t deb/usr/share/man/man1 man/*.1
gzip --best --no-name deb/usr/share/man/man1/*
install -D -m 644 completions/palisade.bash deb/usr/share/bash-completion/completions/palisade
install -D -m 644 completions/palisade.fish deb/usr/share/fish/vendor_completions.d/palisade.fish
install -D -m 644 completions/palisade.zsh deb/usr/share/zsh/vendor-completions/_palisade
install -D -m 644 -t deb/usr/lib/systemd/system deploy/systemd/palisade.service
sed -i 's|/usr/local/bin/|/usr/bin/|' deb/usr/lib/systemd/system/palisade.service
docs=deb/usr/share/doc/palisade-locks
mkdir -p "$docs"
tar --extract --gzip --strip-components=1 --file "$archive" --directory "$docs"
rm -r "${docs:?}"/{palisade,man,completions,THIRD-PARTY-NOTICES}
# Minimal systems delete all files in /usr/share/doc but `copyright`, so this file has the notices itself.
cat "$scripts/debian/copyright" LICENSE-MIT <(echo) THIRD-PARTY-NOTICES > "$docs/copyright"
maintainer='Palisade developers <maintainers@users.noreply.palisade.example>'
debian_version=${version/-/"~"}
gzip --best --no-name > "$docs/changelog.gz" << END
palisade-locks ($debian_version) unstable; urgency=medium

  * Release $version. CHANGELOG.md in this folder lists the changes.

 -- $maintainer  $(date --utc --rfc-email --date "@${SOURCE_DATE_EPOCH:-$(date +%s)}")
END
install -D -m 644 "$scripts/debian/lintian-overrides" deb/usr/share/lintian/overrides/palisade-locks
# The copies have the modes of the checkout, which depend on its owner's umask.
chmod -R u=rwX,go=rX deb
install -D -t deb/DEBIAN "$scripts"/debian/{postinst,prerm,postrm}
(cd deb && find usr -type f -print0 | LC_ALL=C sort --zero-terminated | xargs --null md5sum > DEBIAN/md5sums)
cat > deb/DEBIAN/control << END
Package: palisade-locks
Version: $debian_version
Architecture: $(dpkg --print-architecture)
Maintainer: $maintainer
Installed-Size: $(du --summarize --apparent-size --block-size=1K deb/usr | cut -f 1)
Depends: $depends
Section: net
Priority: optional
Description: distributed lock service with fencing tokens
 Palisade is a Raft-replicated lock service. Each grant carries a fencing
 token, which lets a database or other resource reject writes from an earlier
 holder.
 .
 The palisade binary is both the server and the command-line client.
END
package=$out/palisade-locks_${version}_$(dpkg --print-architecture).deb
# Older systems can't read the default compression of newer ones.
dpkg-deb --root-owner-group -Zgzip -z6 --build deb "$package" >&2
echo "$package"

python3 "$scripts/program_wheel.py" "$out" "$version" "$platforms"
