name: Set up
description: Restores the caches, and installs what test.sh cannot install itself.

inputs:
  cache:
    description: The name of the cache. Jobs that build with the same flags share one.
    required: true
  save:
    description: Whether this job also saves the cache. Only one of the jobs that share it can.
    default: "true"

runs:
  using: composite
  steps:
    - name: Trust the checkout, which belongs to the runner's user
      shell: bash
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    # A saved cache never changes, so its key has the week. That of fuzzing has the day, because the build cache holds the inputs that it finds.
    - id: cache
      name: Choose the cache
      shell: bash
      env:
        NAME: ${{ inputs.cache }}
        PERIOD: ${{ inputs.cache == 'fuzz' && '%F' || '%G-%V' }}
        VERSIONS: ${{ hashFiles('**/go.sum', 'internal/testkit/testenv/*') }}
      run: |
        cat >>"$GITHUB_OUTPUT" <<END
        key=$NAME-$VERSIONS-$(date -u "+$PERIOD")
        older<<LIST
        $NAME-$VERSIONS-
        $NAME-
        LIST
        paths<<LIST
        /go/pkg/mod
        ~/.cache/go-build
        ~/.cache/golangci-lint
        ~/.cache/gocap-api
        ~/.cache/gocap-jars
        ~/.cache/gocap-conda
        /var/cache/gocap-conda
        LIST
        END
    - if: inputs.save == 'true'
      uses: actions/cache@v4
      with:
        path: ${{ steps.cache.outputs.paths }}
        key: ${{ steps.cache.outputs.key }}
        restore-keys: ${{ steps.cache.outputs.older }}
    - if: inputs.save != 'true'
      uses: actions/cache/restore@v4
      with:
        path: ${{ steps.cache.outputs.paths }}
        key: ${{ steps.cache.outputs.key }}
        restore-keys: ${{ steps.cache.outputs.older }}
    # With it, test.sh installs the servers that Debian lacks.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
