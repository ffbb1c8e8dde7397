# make lists the targets.

GO    ?= go
TOOL  := $(GO) tool -modfile=internal/tools/go.mod
# Building buf takes minutes, so one that is installed goes first.
BUF   ?= $(or $(shell command -v buf),$(GO) run -modfile=$(CURDIR)/internal/tools/buf/go.mod github.com/bufbuild/buf/cmd/buf)
RELEASE := 197258b
OURS  := $(shell git ls-files --cached --others --exclude-standard '*.go' ':!*.pb.go')

.PHONY: help build test race lint fmt contract generate fuzz accept compat bench cover package demo-datacenters

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## /{printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build bin/conclave
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/conclave ./cmd/conclave

test: ## run the tests
	$(GO) test ./...

race: ## run the tests with the race detector [P=packages]
	$(GO) test -race $(or $(P),./...)

lint: contract ## check format, layers and common mistakes
	@unformatted=$$($(TOOL) gofumpt -l $(OURS)) && test -z "$$unformatted" || { echo "Run make fmt for: $$unformatted"; exit 1; }
	@unwrapped=$$($(GO) run ./internal/comments -l $(OURS)) && test -z "$$unwrapped" || { echo "Run make fmt for: $$unwrapped"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags accept,faults ./e2e/... ./internal/...
	$(TOOL) staticcheck ./...

fmt: ## format the code and wrap its comments
	@$(GO) run ./internal/comments $(OURS)
	@$(TOOL) gofumpt -w $(OURS)

contract: ## check the API against its style and against the release
	cd api && $(BUF) lint
	git archive $(RELEASE):api | (cd api && $(BUF) breaking --against -#format=tar)

generate: ## make the Go code of the API anew
	@mkdir -p bin
	$(GO) build -modfile=internal/tools/go.mod -o bin/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	cd api && PATH="$(CURDIR)/bin:$$PATH" $(BUF) generate
	@# The options stay out of protobuf's global registry, see api/conclave/v1/registry.go.
	perl -pi -e 's/^(\t+)GoPackagePath:/$$1TypeResolver:  options,\n$$&/; s/^(\t+)ExtensionInfos:/$$1TypeRegistry:      typeRegistry,\n$$&/' api/conclave/v1/*.pb.go

# The fuzzer of Go sometimes reports the end of its own time as a failure, in a line without a file.
fuzz: ## run each fuzz target for TIME (default 10s)
	@for p in $$(grep -rl --include='*_test.go' '^func Fuzz' . | xargs -n1 dirname | sort -u); do \
	  for f in $$(grep -ho '^func Fuzz[A-Za-z0-9_]*' $$p/*_test.go | cut -c6-); do \
	    echo "$$p $$f"; out=$$($(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime $${TIME:-10s} $$p 2>&1); code=$$?; printf '%s\n' "$$out"; \
	    [ $$code = 0 ] || printf '%s\n' "$$out" | grep -qx ' *context deadline exceeded' || exit 1; done; done

accept: ## show what each promise measures: make accept [T=topic] [N=line] [SHORT=1]
	@T=$(T) N=$(N) SHORT=$(SHORT) e2e/accept/run

compat: ## hold the data, programs and nodes of the release against this version
	$(GO) test -tags accept -count=1 ./e2e/compat

bench: ## measure throughput, latency and CPU beside empty calls, or beside Vault: make bench [PEER=vault]
	@case '$(PEER)' in \
	  '') e2e/accept/foundation/12-speed; grpc=$$?; e2e/accept/http/05-speed && exit $$grpc ;; \
	  vault) e2e/accept/speed/02-against-vault ;; \
	  *) echo 'PEER must be vault or empty' >&2; exit 1 ;; \
	esac

demo-datacenters: ## run three sites with real delays on this machine, and lose one (Linux, root)
	@cd e2e/sites && $(GO) test -tags accept -count=1 -run '^TestDemo$$'

cover: ## show how much of the code the tests reach
	$(GO) test -coverprofile=bin/cover.out ./... && $(GO) tool cover -func=bin/cover.out | tail -n 1

package: ## build the Debian package in dist/
	deploy/package/build
