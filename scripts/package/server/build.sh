#!/usr/bin/env bash
# Build a server: a tree with Kvorum, its libraries and Python, which runs wherever it is.
# The archive, the Debian package, the image and `make install` all have this tree. See docs/design/releasing.md.
# Usage: build.sh wheel DIRECTORY, which compiles Kvorum, and then build.sh tree DIRECTORY WHEEL
set -euo pipefail
cd "$(dirname "$0")/../../.."
here=scripts/package/server machine=$(uname -m)
unset "${!PYTHON@}" CFLAGS CPPFLAGS LDFLAGS
umask 022

if [[ $(uname) != Linux || ! -e requirements/conda-$machine.txt ]]; then
  echo "A server is built on Linux, for x86-64 or ARM64. On other systems, use \`pip install '.[s3,age]'\`." >&2
  exit 1
fi

# Not in the checkout, because a compiler's flags cannot have a path with spaces.
build=$(mktemp -d "${TMPDIR:-/var/tmp}/kvorum-server.XXXXXX")
trap 'rm -rf "$build"' EXIT
tools=$build/tools tree=$build/tree version=$(<.python-version)
toolchain=$tools/bin/$machine-conda-linux-gnu
library=$tree/lib/python$version
site=$library/site-packages

tool() { PYTHONPATH=dist/server-tools .venv/bin/python "$here/$1" "${@:2}"; }
pip() { "$tools/bin/python3" -I -m pip -q --disable-pip-version-check "$@"; }

compile_wheel() {
  pip install --root-user-action=ignore --no-compile --require-hashes -r requirements/run.lock -r requirements/compile.lock
  CC=$toolchain-gcc LDSHARED="$toolchain-gcc -shared" HATCH_BUILD_HOOK_ENABLE_CUSTOM=1 \
    pip wheel --no-deps --no-build-isolation -w "$tree" .
}

add_python() {
  local packages=(python openssl bzip2 libexpat libffi liblzma libmpdec libzlib) name from=$build/python
  # OpenSSL looks for its settings and modules below the prefix, so only root may be able to create it.
  tool conda_packages.py install "$from" /nonexistent libgcc libstdcxx "${packages[@]}"
  mkdir -p "$tree"/{bin,lib,share/licenses}
  cp "$from/bin/python$version" "$tree/bin"
  ln -s "python$version" "$tree/bin/python3"
  cp -r "$from/lib/python$version" "$tree/lib"
  cp -L "$from"/lib/lib{bz2.so.1.0,crypto.so.3,expat.so.1,ffi.so.8,gcc_s.so.1,lzma.so.5,mpdec.so.4,ssl.so.3,stdc++.so.6,z.so.1} "$tree/lib"
  for name in "${packages[@]}"; do cp -r "$(package_directory "$name")/info/licenses" "$tree/share/licenses/$name"; done
  # GCC's libraries come with the exception to the GPL, but without the GPL itself.
  install -Dm644 -t "$tree/share/licenses/gcc" "$from/share/licenses/gcc-libs/RUNTIME.LIBRARY.EXCEPTION" \
    "$(package_directory 'binutils_impl_linux*')/info/licenses/COPYING3"

  # Python uses the machine's CAs and time zones.
  cat $here/ssl_addition.txt >>"$library/ssl.py"
  sed -i -E "s|^( *'TZPATH': ).*|\1'/usr/share/zoneinfo:/usr/lib/zoneinfo:/etc/zoneinfo',|" "$library"/_sysconfigdata__*.py
}

package_directory() {
  "$tools/bin/python3" -c 'import json, sys; print(json.load(open(sys.argv[1]))["extracted_package_dir"])' \
    "$tools"/conda-meta/$1-[0-9]*.json
}

add_kvorum() {
  local platforms=(--only-binary=:all: --platform=manylinux{2014,_2_{17..28}}_"$machine" --platform="linux_$machine")
  pip download "${platforms[@]}" --require-hashes -r requirements/run.lock -d "$build/wheels"
  # Of the pinned packages, pip takes only those that Kvorum needs at run time. Operators need pip to add tracing.
  rm -r "$site"
  PIP_CONFIG_FILE=/dev/null pip --isolated install --root-user-action=ignore "${platforms[@]}" --no-compile --no-index \
    --find-links "$build/wheels" --find-links "$library/ensurepip/_bundled" --target "$site" "$1[s3,age]" pip
  cp $here/sitecustomize.py "$site"
  "$tree/bin/python3" -I -B $here/defer_imports.py

  cp $here/start.py "$tree/lib"
  for command in kvorum:main kvorumctl:tools.ctl.main kvorumutl:tools.utl.main; do
    "$toolchain-gcc" -std=gnu23 -O2 -Wall -Wextra -Werror -fPIE -pie -DMODULE="\"kvorum.${command#*:}\"" $here/launcher.c -o "$tree/bin/${command%:*}"
  done
}

prune() {
  (cd "$library" && rm -r $(grep -v '^#' "$OLDPWD/$here/unused.txt"))
  find "$tree" -name __pycache__ -prune -exec rm -r {} +
  find "$site" \( -name '*.[ch]' -o -name '*.pyx' -o -name '*.px[di]' -o -name '*.exe' \) -delete
  chmod -R u+w,go=rX "$tree"
  find "$tree/lib" -type f -exec chmod 644 {} +
  # auditwheel has edited the libraries in *.libs, which strip would damage.
  find "$tree" -type f \( -path "$tree/bin/*" -o -name '*.so' -o -name '*.so.*' \) ! -path '*.libs/*' \
    -exec "$toolchain-strip" --strip-unneeded {} +
}

# The tree may be read-only, and copies change the times of the files, so the bytecode is validated by a hash.
# That of Python's own library is not validated, because reading its source would slow each command.
add_bytecode() {
  # For a smaller archive, it has no column numbers, and pip and the compiled modules have none at all.
  local compile=("$tree/bin/python3" -I -B -X no_debug_ranges -m compileall -q -j 0 -s "$tree")
  "${compile[@]}" --invalidation-mode unchecked-hash -x /site-packages/ "$library"
  "${compile[@]}" --invalidation-mode checked-hash \
    -x "/site-packages/(pip/|kvorum/($(paste -sd '|' scripts/package/compiled_modules.txt))\.py)" "$site"
}

add_shared_files() {
  local share=$tree/share command
  install -Dm644 -t "$share/systemd" deploy/systemd/*.service
  install -m644 deploy/kvorum.env "$share"
  install -Dm644 -t "$share/licenses/kvorum" LICENSE NOTICE
  install -m644 $here/licenses.txt "$share/licenses/README"
  (cd "$tree" && find lib -type f -regextype posix-extended -regex '.*\.dist-info/(licenses/|sboms/|LICEN[CS]E).*' -printf ' %p\n') |
    LC_ALL=C sort >>"$share/licenses/README"
  install -Dm644 deploy/completions/kvorum.bash "$share/bash-completion/completions/kvorum"
  install -Dm644 deploy/completions/kvorum.zsh "$share/zsh/vendor-completions/_kvorum"
  mkdir -p "$share"/{fish/vendor_completions.d,man/man1}
  for command in kvorumctl kvorumutl; do
    "$tree/bin/$command" completion bash >"$share/bash-completion/completions/$command"
    "$tree/bin/$command" completion fish >"$share/fish/vendor_completions.d/$command.fish"
    "$tree/bin/$command" completion zsh >"$share/zsh/vendor-completions/_$command"
  done
  "$tree/bin/python3" -I scripts/pages/man_pages.py "$share/man/man1"
  install deploy/install-service "$tree"
}

tool conda_packages.py install "$tools" "$tools"
# With these settings, the compiler would make its own directory the search path of each program that it links.
rm "$tools"/lib/gcc/*/*/specs
"$tools/bin/python3" -I -m ensurepip >/dev/null 2>&1
if [[ $1 == wheel ]]; then
  compile_wheel
else
  add_python
  add_kvorum "$3"
  prune
  add_bytecode
  add_shared_files
  tool check.py "$tree" "$build"
  "$tree/bin/kvorum" --version | grep -x 'Build: compiled' >/dev/null
fi
rm -rf "$2.new"
mv "$tree" "$2.new"
rm -rf "$2"
mv "$2.new" "$2"
touch "$2"
