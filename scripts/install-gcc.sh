#!/bin/sh
# Installs GCC 16 from conda-forge into a new directory, with micromamba. Put DIRECTORY/bin on the PATH.
# The compiler has its own sysroot with glibc 2.34, so its output runs on that version on any build host.
#
#     scripts/install-gcc.sh DIRECTORY [--cross]
#
# On x86-64, --cross adds the newest cross compiler for arm64.
set -eu

usage="usage: scripts/install-gcc.sh DIRECTORY [--cross]"
directory=$(realpath -m "${1:?$usage}")
prefix=$directory/conda-forge
machine=$(uname -m)
if [ "$machine" = x86_64 ]; then platform=linux-64; else platform=linux-$machine; fi
case ${2-} in
  "") cross= ;;
  --cross) cross="gcc_impl_linux-aarch64>=15 sysroot_linux-aarch64=2.34" ;;
  *) echo "$usage" >&2 && exit 2 ;;
esac

# shellcheck disable=SC2086 # $cross is a list of packages.
micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
  "gcc_impl_$platform=16" "sysroot_$platform=2.34" $cross

# conda-forge's GCC would make every binary search this directory for libraries, also on other hosts.
sed -i 's/%{!static:-rpath [^}]*}//' "$prefix"/lib/gcc/*/*/specs

mkdir -p "$directory/bin"
ln -sf gcc "$directory/bin/cc"
for tool in gcc ar readelf strip; do
  ln -sf "$prefix/bin/$machine-conda-linux-gnu-$tool" "$directory/bin/$tool"
  [ -z "$cross" ] || ln -sf "$prefix/bin/aarch64-conda-linux-gnu-$tool" "$directory/bin/aarch64-linux-gnu-$tool"
done
