# Builds the files of a release, attaches them to a draft of it, and publishes the Python packages and the image.
# A run that is started by hand only builds them. docs/design/releasing.md lists the settings that an owner must make.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  KVORUM_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
  KVORUM_MAINTAINER: ${{ vars.KVORUM_MAINTAINER }}
  KVORUM_IMAGE: ${{ vars.KVORUM_IMAGE }}

jobs:
  # The files that fit every machine. pip takes this wheel where no compiled one fits.
  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      # A run that is started by hand checks this too, so that the owner learns of it before there is a tag.
      - name: Check that the release has a maintainer
        if: vars.KVORUM_MAINTAINER == ''
        run: echo '::error::Set the variable KVORUM_MAINTAINER, as docs/design/releasing.md says.'; exit 1
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1 # v6.3.0
        with:
          python-version: "3.15"
      - run: make artifacts ARGS='sdist wheel chart'
      - name: Check that the tag names this release
        if: github.event_name == 'push'
        run: |
          fail() { echo "::error::$1"; exit 1; }
          [[ -e dist/artifacts/kvorum-${GITHUB_REF_NAME#v}.tar.gz ]] || fail 'The tag differs from the version in src/kvorum/__init__.py.'
          [[ $GITHUB_REF_NAME != *.dev* ]] || fail 'A development version is not a release.'
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: files-portable
          path: dist/artifacts/kvorum*

  # pyproject.toml has the options of cibuildwheel.
  compiled:
    needs: portable
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - run: pipx run cibuildwheel==4.4.0 --output-dir dist
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: files-compiled-${{ matrix.runner }}
          path: dist/*.whl

  # The archive, the Debian package and the image have the same tree, which is built once for each architecture.
  server:
    needs: portable
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          fetch-depth: 0 # the package's version counts the commits
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1 # v6.3.0
        with:
          python-version: "3.15"
      - run: make artifacts ARGS='archive deb'
      - name: Build the image from the archive, and write a key in it
        run: |
          mkdir dist/tree
          tar -xf dist/artifacts/kvorum-*-linux-*.tar.gz -C dist/tree --strip-components=1
          version=$(sed -n 's/^appVersion: //p' deploy/helm/Chart.yaml)
          docker build -f deploy/Dockerfile -t "kvorum:$ARCHITECTURE" --build-context tree=dist/tree \
            --label org.opencontainers.image.version="$version" --label org.opencontainers.image.revision="$(git rev-parse HEAD)" \
            --label org.opencontainers.image.source="$KVORUM_REPOSITORY_URL" .
          docker run -d --name member "kvorum:$ARCHITECTURE"
          docker exec member kvorumctl --dial-timeout=60s --command-timeout=60s put colour green
          docker save -o "$ARCHITECTURE.tar" "kvorum:$ARCHITECTURE"
      - name: Install the package, and write a key with its service
        run: |
          sudo apt-get install -y ./dist/artifacts/kvorum_*.deb
          sudo systemctl start kvorum
          kvorumctl put colour green
          /usr/lib/kvorum/bin/python3 -I -m kvorum.sim --seeds 0..4
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: files-server-${{ matrix.architecture }}
          path: dist/artifacts/kvorum*
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: image-${{ matrix.architecture }}
          path: ${{ matrix.architecture }}.tar

  draft:
    if: github.event_name == 'push'
    needs: [compiled, server]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          pattern: files-*
          path: dist
          merge-multiple: true
      - run: cd dist && sha256sum kvorum* >SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --draft --verify-tag
          --notes "See [the changelog]($KVORUM_REPOSITORY_URL/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_TOKEN: ${{ github.token }}

  pypi:
    needs: draft
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write # for trusted publishing, which needs no stored token
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          pattern: files-*
          path: files
          merge-multiple: true
      # The action fails if dist has any other file.
      - run: mkdir dist && mv files/*.whl "files/kvorum-${GITHUB_REF_NAME#v}.tar.gz" dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  registry:
    if: vars.KVORUM_IMAGE != ''
    needs: draft
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: release
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          pattern: image-*
          merge-multiple: true
      - run: |
          docker login --username "$REGISTRY_USER" --password-stdin "${KVORUM_IMAGE%%/*}" <<<"$REGISTRY_TOKEN"
          image=$KVORUM_IMAGE:${GITHUB_REF_NAME#v}
          for architecture in amd64 arm64; do
            docker load -i "$architecture.tar"
            docker tag "kvorum:$architecture" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
