# Helpers of the acceptance scripts. Source it first.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit

# verdict PASS|FAIL|'NOT YET' FIGURE TARGET prints the last line and ends the script.
verdict() {
  printf '%s\t%s; %s\n' "$1" "$2" "$3"
  [[ $1 != FAIL ]]
  exit
}

needs_vault() { [[ $(vault version 2>&1) == 'Vault v2.0.1'* ]] || verdict 'NOT YET' 'Vault 2.0.1 is not in the path' 'conda-forge has it'; }

# workspace makes a private folder, a loopback network of its own, and the binary; all is ended and gone at the end.
workspace() {
  DIR=$(mktemp -d)
  NET=127.$((RANDOM % 250 + 1)).$((RANDOM % 250))
  export DIR NET XDG_CONFIG_HOME=$DIR/config
  trap 'jobs -p | xargs -r kill; wait; rm -rf "$DIR"' EXIT
  mkdir -p "$DIR/bin"
  go build -o "$DIR/bin/conclave" ./cmd/conclave || verdict FAIL 'the binary does not build' 'it does'
  export PATH=$DIR/bin:$PATH
}

# gotest PATTERN [PACKAGE...] runs tests, of e2e/foundation unless others are named, and ends the script with their verdict. One of them may
# report the figure and the target; without it, the tests that passed are counted.
gotest() {
  local pattern=$1 report result passed name
  report=$(mktemp)
  shift
  (($#)) || set -- ./e2e/foundation
  if ! CONCLAVE_REPORT=$report go test -tags accept -count=1 -timeout 80m -run "$pattern" -v "$@" | tee "$report.log"; then
    rm "$report" "$report.log"
    printf 'FAIL\t%s\n' "a test of $pattern failed"
    exit 1
  fi
  for name in $(grep -oP '\b(Test|Fuzz)\w+(?=[|)$])' <<<"$pattern"); do # go test passes for a name that nothing has
    grep -q "^=== RUN  *$name" "$report.log" && continue
    rm "$report" "$report.log"
    verdict FAIL "there is no test $name" 'each test that the line names runs'
  done
  passed=$(grep -c '^ *--- PASS' "$report.log")
  if ((passed == 0)); then
    rm "$report" "$report.log"
    verdict 'NOT YET' 'all tests of the line are skipped' 'its log says what they need'
  fi
  [[ -s $report ]] || printf '%s tests and cases pass; target: all' "$passed" >"$report"
  result=$(<"$report")
  rm "$report" "$report.log"
  case $result in
    'NOT YET'* | FAIL*) printf '%s\n' "$result" ;;
    *) printf 'PASS\t%s\n' "$result" ;;
  esac
  [[ $result != FAIL* ]]
  exit
}

# holders TABLE prints the packages outside of e2e that have the tests which a table names.
holders() {
  local tests
  tests=$(grep -ho '\b\(Test\|Fuzz\)[A-Z]\w*' "$1" | sort -u | paste -sd '|')
  grep -rlE --include='*_test.go' --exclude-dir=e2e "^func ($tests)\(" . | xargs -n1 dirname | sort -u
}

# cases TABLE [PACKAGE...] runs the tests that a table of attacks or faults names, and ends the script with their verdict, a line for each
# case. Without packages they are those outside of e2e. All of these tests have just run in CI, so its slices take every fourth case then, and
# others for each commit.
cases() {
  local table=$1 target='each case is refused, and harms nobody else' tests case what names name
  local hold=0 broken=() later=()
  shift
  out=$(mktemp)
  chosen=$(mktemp)
  trap 'rm -f "$out" "$chosen"' EXIT
  if (($#)); then
    cat "$table" >"$chosen"
  else
    awk -F'\t' -v seed=$((0x$(git rev-parse HEAD | cut -c1-7) % 4)) -v short="${SHORT:-}" '/^#/ || short == "" || n++ % 4 == seed' "$table" >"$chosen"
    # shellcheck disable=SC2046 # names of folders
    set -- $(holders "$chosen")
  fi
  table=$chosen
  tests=$(grep -ho '\b\(Test\|Fuzz\)[A-Z]\w*' "$table" | sort -u | paste -sd '|')
  go test -tags accept -count=1 -parallel 8 -timeout 30m -v -run "^($tests)\$" "$@" >"$out" 2>&1
  while IFS=$'\t' read -r case what names <&3; do
    [[ $case == '#'* ]] && continue
    if [[ $names == -* ]]; then
      later+=("$case")
      echo "$case  not yet   $what: ${names#- }"
      continue
    fi
    for name in $names; do
      if ! grep -q "^--- PASS: $name " "$out" || grep -q "^--- FAIL: $name " "$out"; then # packages may have tests of the same name
        broken+=("$case")
        echo "$case  BROKEN    $what: $name"
        continue 2
      fi
    done
    ((++hold))
    echo "$case  holds     $what"
  done 3<"$table"
  grep -q '^FAIL' "$out" && ((!${#broken[@]})) && broken=('a package') # that does not build, or has ended early
  if ((${#broken[@]})); then
    grep -A 15 '^ *--- FAIL' "$out" | head -n 60 # the reason first; CI keeps only a part of what is printed
    grep -v '^ *{"time"\|^ *--- PASS\|^=== ' "$out" | tail -n 20
    verdict FAIL "broken: ${broken[*]}" "$target"
  fi
  verdict PASS "$hold cases hold${later[*]:+; not applicable yet: ${later[*]}}" "$target"
}

# full PATTERN is a part of a pattern that counts only in full runs, not in the slices of CI.
full() { [[ -n ${SHORT:-} ]] || printf '%s' "$1"; }
