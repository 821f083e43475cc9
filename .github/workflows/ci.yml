# Run the fast suites on every push, and each slow one if its paths have changed.
name: ci

on:
  push:
    branches: ["**"] # For a tag, release.yml runs all suites.
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  fast:
    uses: ./.github/workflows/suites.yml
    with:
      suites: '["readme-test manifests", "lint"]'

  changes:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    permissions:
      contents: read
      pull-requests: read
    outputs:
      suites: ${{ steps.filter.outputs.changes }}
    steps:
      - uses: actions/checkout@v5
      - id: filter
        uses: dorny/paths-filter@v3
        with:
          filters: .github/suite-paths.yml

  slow:
    needs: changes
    if: needs.changes.outputs.suites != '[]'
    uses: ./.github/workflows/suites.yml
    with:
      suites: ${{ needs.changes.outputs.suites }}
