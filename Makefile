# make lists the targets.

GO    ?= go
TOOL  := $(GO) tool -modfile=tools/pinned/go.mod
# Building buf takes minutes, so one that is installed goes first.
BUF   ?= $(or $(shell command -v buf),$(GO) run -modfile=$(CURDIR)/tools/pinned/buf/go.mod github.com/bufbuild/buf/cmd/buf)
RELEASE = $(shell sed -n 's/^\#\# .* (commit \(.*\))$$/\1/p' CHANGELOG.md | head -n 1)
# The names are too many for one command line.
OURS   = git ls-files -z --cached --others --exclude-standard '*.go' ':!*.pb.go' | xargs -0
CHECKS := $(GO) run ./tools/checks
# A target is a directory of e2e, a guarantee such as G4, or packages such as ./govern/...; P is an alias of T.
T     ?= $(P)
SELECTED = '-run=$(value RUN)' $(T)

# All targets, and the builds that tests start, use the same settings and so share one build cache.
# To save CPU time, they omit debug information, compile each package in one thread, and let the
# compiler and the linker collect garbage only near 2 GiB. Those run at a low priority, so that
# a build does not delay the heartbeats of a test's nodes.
export CGO_ENABLED := 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath '-gcflags=all=-dwarf=false -c=1' -ldflags=-w '-toolexec=nice env GOGC=off GOMEMLIMIT=2GiB'

.PHONY: help dev build portable test compat soak stress simulate bench fuzz race cover lint conditions fmt contract generate generated lint-other package image release demo-datacenters screenshots

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## /{printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

dev: build ## build bin/conclave, and run a development cluster until Ctrl-C
	@exec bin/conclave dev

build: ## build bin/conclave
	@test -e bin/conclave || echo 'The first build takes a few minutes.'
	$(GO) build -o bin/conclave ./cmd/conclave

portable: ## check that the CLI, the SDK and their tests compile for macOS and Windows
	for os in darwin windows; do export GOOS=$$os; \
	  $(GO) build -o /dev/null ./cmd/conclave && $(GO) vet ./client ./crypto/... && .ci/portable-tests vet || exit 1; done

test: ## run the tests that need only Go; LEVEL=ci adds servers, databases and the browser [T=target RUN=Name]
	@$(CHECKS) $(or $(LEVEL),$(if $(T)$(value RUN),ci,unit)) $(SELECTED)

compat: ## check this version against the data of all releases, and the programs and nodes of the newest
	@$(CHECKS) ci compat

soak: ## run all tests at full size, and fuzz; it resumes after a kill [T=target RUN=Name, T=fuzz]
	@$(if $(filter fuzz,$(T)),:,$(CHECKS) soak $(SELECTED))
	@$(if $(filter-out fuzz,$(T))$(value RUN),:,$(MAKE) --no-print-directory fuzz)

stress: ## repeat make test and the tests that have been flaky, while one core is busy [RUN=Name]
	@$(CHECKS) stress $(SELECTED)

simulate: ## run whole clusters in virtual time under random faults, and print what was checked [FOR=20m SEED=N]
	CONCLAVE_TEST_LEVEL=soak CONCLAVE_SIMULATE=$(or $(FOR),$(if $(SEED),0)) $(GO) test -tags accept -count=1 -timeout=0 -v -run '^TestRandomHistories$$' ./e2e/simulation

bench: ## measure speed, and print each figure with its method [T=target RUN=Name]
	@$(CHECKS) bench $(SELECTED)

race: ## run the package tests with the race detector [T=./packages]
	CONCLAVE_TEST_LEVEL=ci CGO_ENABLED=1 $(GO) test -race -vet=off $(or $(T),$$($(GO) list ./... | grep -v /e2e))

lint: conditions generated ## check format, modules, generated code and common mistakes
	cd api && $(BUF) lint
	@unformatted=$$($(OURS) $(TOOL) gofumpt -l) && test -z "$$unformatted" || { echo "Run make fmt for: $$unformatted"; exit 1; }
	@unwrapped=$$($(OURS) $(GO) run ./tools/comments -l) && test -z "$$unwrapped" || { echo "Run make fmt for: $$unwrapped"; exit 1; }
	$(GO) mod tidy -diff
	$(GO) vet -tags accept,lint ./...
	$(GO) vet -tags faults ./internal/inject
	$(TOOL) staticcheck -tags accept,lint ./...
	$(TOOL) staticcheck -tags faults ./internal/inject

conditions: ## check the conditions in Go code that is new or changed since the newest release
	@$(GO) run ./tools/conditions $(RELEASE)

lint-other: ## check the example clients, the console's scripts, the release scripts and the workflows
	cd examples/python && ./generate && ruff check && ruff format --check && mypy
	cd examples/node && npm ci --ignore-scripts --no-audit --no-fund && npm run -s lint
	ruff check --no-cache --config examples/python/pyproject.toml e2e/stores/testdata e2e/rotators/testdata
	cd examples/vault && ruff check --no-cache --config ../python/pyproject.toml && mypy --strict --cache-dir /dev/null *.py
	cd examples/rotators && ruff check --no-cache --config ../python/pyproject.toml *.py *-* && mypy --strict --scripts-are-modules --cache-dir /dev/null *.py *-*
	cd e2e/vaulthttp/testdata/hvac_calls && ruff check --no-cache && ruff format --no-cache --check && mypy
	examples/node/node_modules/.bin/eslint --config examples/node/eslint.config.mjs e2e/stores/testdata
	cd web && npm ci --ignore-scripts --no-audit --no-fund && npm run -s lint
	cd deploy/package && shellcheck -x build image release install.sh.in postinst prerm postrm ../../e2e/harness/kube/node.sh ../../e2e/harness/hosts/hosts.sh ../../examples/python/generate ../../.ci/portable-tests ../../.ci/run
	actionlint

fmt: ## format the code and wrap its comments
	@$(OURS) $(GO) run ./tools/comments
	@$(OURS) $(TOOL) gofumpt -w

contract: ## check that the changelog has an upgrade step for each name that the newest release loses
	git cat-file -e $(RELEASE)
	BUF='$(BUF)' CONCLAVE_TEST_LEVEL=ci $(GO) test -vet=off -count=1 ./tools/contract
	CONCLAVE_TEST_LEVEL=ci $(GO) test -vet=off -count=1 -run '^TestCommandLineOfTheRelease$$' ./cmd/conclave

GENERATE_INTO := api
DESCRIPTIONS  := internal/apidoc/descriptions.tsv
generate: ## regenerate the Go code of the API
	@mkdir -p bin
	$(GO) build -modfile=tools/pinned/go.mod -o bin/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	cd api && PATH="$(CURDIR)/bin:$$PATH" $(BUF) generate -o "$(CURDIR)/$(GENERATE_INTO)"
	@# The options stay out of protobuf's global registry, see api/conclave/v1/registry.go.
	perl -pi -e 's/^(\t+)GoPackagePath:/$$1TypeResolver:  options,\n$$&/; s/^(\t+)ExtensionInfos:/$$1TypeRegistry:      typeRegistry,\n$$&/' $(GENERATE_INTO)/conclave/v1/*.pb.go
	cd api && $(BUF) build -o ../bin/api.binpb
	$(GO) run ./tools/apidoc <bin/api.binpb >$(DESCRIPTIONS)

generated: ## check that the Go code of the API is current
	@rm -rf bin/.generated
	@$(MAKE) -s generate GENERATE_INTO=bin/.generated DESCRIPTIONS=bin/.generated/descriptions.tsv
	@sums() { (cd $$1 && find . -name '*.pb.go' | sort | xargs cksum); }; \
	  test "$$(sums api)" = "$$(sums bin/.generated)" && cmp -s $(DESCRIPTIONS) bin/.generated/descriptions.tsv || { echo 'The generated code in api/ is out of date; run make generate, and delete the code of removed .proto files.'; exit 1; }

# The fuzzer of Go sometimes reports the end of its own time as a failure, in a line without a file.
# By default it minimizes each new input for up to a minute, which can use all of TIME.
fuzz: ## run each fuzz target for TIME (default 10s)
	@failed=; for p in $$(grep -rl --include='*_test.go' '^func Fuzz' . | xargs -n1 dirname | sort -u); do \
	  for f in $$(grep -ho '^func Fuzz[A-Za-z0-9_]*' $$p/*_test.go | cut -c6-); do \
	    echo "$$p $$f"; out=$$($(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime $${TIME:-10s} -fuzzminimizetime 10x $$p 2>&1); code=$$?; printf '%s\n' "$$out"; \
	    [ $$code = 0 ] || printf '%s\n' "$$out" | grep -qx ' *context deadline exceeded' || failed="$$failed $$p.$$f"; done; done; \
	test -z "$$failed" || { echo "Failed:$$failed"; exit 1; }

demo-datacenters: ## run three sites with real delays on this machine, and lose one (Linux, root)
	@cd e2e/sites && CONCLAVE_TEST_LEVEL=soak $(GO) test -tags accept -count=1 -run '^TestDemo$$'

screenshots: ## save every console page in bin/screenshots, and update the image in the manual (Chromium)
	CONCLAVE_TEST_LEVEL=soak $(GO) test -count=1 -timeout 30m -run '^Test(EveryPage|LayoutForEachRole)$$' ./web -screenshots $(CURDIR)/bin/screenshots
	cp bin/screenshots/readme.png docs/get-started/console.png

cover: ## show how much of the code the tests reach
	@mkdir -p bin
	CONCLAVE_TEST_LEVEL=ci $(GO) test -coverprofile=bin/cover.out ./... && $(GO) tool cover -func=bin/cover.out | tail -n 1

package: ## build the Debian package in dist/
	deploy/package/build

image: ## build the OCI image in dist/
	deploy/package/image

release: ## build the archives, packages, image, Helm chart, SBOMs and checksums of a release in dist/VERSION [VERSION=1.2.3]
	deploy/package/release
