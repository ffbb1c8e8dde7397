package lint

import (
	"go/ast"
	"go/token"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// layers lists what each directory may import from this module, besides itself, api and
// internal. The longest matching name applies. A directory without an entry fails.
var layers = map[string]string{
	"api":             "",
	"internal":        "",
	"crypto":          "",
	"fsm":             "crypto",
	"cluster":         "fsm crypto",
	"seal":            "crypto",
	"audit":           "crypto",
	"engine":          "crypto",
	"auth":            "engine crypto",
	"core":            "core engine audit seal cluster fsm crypto",
	"lifecycle":       "core engine audit seal cluster fsm crypto",
	"govern":          "lifecycle core engine audit seal cluster fsm crypto",
	"server/features": "govern lifecycle core audit",
	"server/machine":  "cluster engine",
	"core/coretest":   "server/features lifecycle core engine auth audit cluster fsm crypto",
	// coreGroups orders the rest of core. These packages are below all domains.
	"core/state":  "engine seal fsm crypto audit",
	"core/policy": "engine crypto",
	// The CLI imports it, so it must not import the rest of core.
	"core/operate/snapshot/snapfile": "core/state engine seal fsm crypto",
	"transport":                      "transport/owncert core engine audit seal cluster fsm crypto",
	"transport/owncert":              "crypto",
	"server":                         "server/features server/machine lifecycle transport core engine auth audit seal cluster fsm crypto client web",
	"client":                         "crypto",
	"client/clienttest":              "client server crypto",
	"client/faketest":                "client engine transport crypto",
	// An import asks the engines what they would take, so that it can tell before it writes.
	"client/vaultimport":  "client core engine auth crypto importer/vaultsnapshot",
	"agent":               "client",
	"proxy":               "client transport crypto",
	"cmd/conclave":        "client agent proxy scan web crypto audit seal server core/operate/snapshot/snapfile core/policy adopt kubernetes rotator importer setup",
	"cmd/conclave-pkcs11": "",
	"e2e":                 "agent client crypto server auth audit cmd fsm cluster core engine seal transport scan lifecycle adopt rotator importer tools",
	"web":                 "client",
	"scan":                "",
	// An import checks the limits of the KV engine before it writes.
	"importer/cloudimport":   "client engine",
	"importer/vaultsnapshot": "crypto",
	"adopt":                  "client agent scan crypto engine core/policy rotator",
	"kubernetes":             "client agent rotator",
	"rotator":                "client",
	"setup":                  "client server lifecycle transport/owncert core engine seal crypto deploy",
	"setup/demo":             "client",
	"tools":                  "",
	"deploy":                 "",
	"examples":               "client",
}

// coreGroups are the directories in core, from the lowest group to the highest. A package may
// import its own group and lower ones. The empty name is the request path, package core itself.
var coreGroups = [][]string{
	{"access", "approval/required", "copies", "domain", "journal", "mount", "policy", "precedence", "stale", "state", "streams", "teams", "trail"},
	{"iam"},
	{"approval", "webhook"},
	{"operate"},
	{"auditlog"},
	{"credential"},
	{""},
	{"coretest", "scenarios"},
}

// groupOf returns the index of a directory in coreGroups, or -1.
func groupOf(directory string) int {
	rest, inCore := strings.CutPrefix(directory+"/", "core/")
	return slices.IndexFunc(coreGroups, func(group []string) bool { return inCore && within(rest, group...) })
}

// serverSide lists the command packages that may import each server-side layer.
var serverSide = map[string][]string{"server": {"node"}, "setup": {"node"}, "audit": {"auditlog", "evidence", "snapshot"}}

// layerOf returns the name in layers that a folder belongs to.
func layerOf(folder string) (string, bool) {
	for f := folder; f != "."; f = filepath.Dir(f) {
		if _, ok := layers[f]; ok {
			return f, true
		}
	}
	return "", false
}

func allowed(from, to string) bool {
	return within(to, "api", "internal") || from == to || within(to, strings.Fields(layers[from])...)
}

// testMayImport lists what a test may import beyond the layer of its package, in order to use real
// components.
func testMayImport(path, imported string) bool {
	from, _ := layerOf(filepath.Dir(path))
	switch {
	case slices.Contains([]string{"core", "lifecycle", "govern", "web", "cmd/conclave"}, from):
	case within(imported, "client/clienttest", "client/awsauth", "server/devcluster", "lifecycle/secretsync/destination/destinationtest"):
	case from == "kubernetes" && imported == "e2e/harness": // builds the controller of a release
	case from == "transport" && within(imported, "auth", "server/features"):
	case within(path, "auth/ldap", "engine/ldap") && within(imported, "core", "fsm"): // lockouts and leases on real directories
	default:
		return false
	}
	return true
}

var sharedByEngines = []string{"engine/awsaccount", "engine/impact", "engine/kv/class", "engine/nametemplate", "engine/schema"}

// engineOf returns the engine or auth method that a file or folder belongs to, or nothing.
func engineOf(path string) string {
	parts := strings.Split(path, "/")
	if !slices.Contains(sharedByEngines, path) && (parts[0] == "engine" || parts[0] == "auth") && len(parts) > 1 && !strings.HasSuffix(parts[1], ".go") {
		return parts[0] + "/" + parts[1]
	}
	return ""
}

// isOtherEngine reports whether a file imports an engine or auth method that it is not part of.
func isOtherEngine(path, imported string) bool {
	return engineOf(imported) != "" && engineOf(imported) != engineOf(path)
}

var mayImportEngines = []string{"server", "client/vaultimport", "importer/cloudimport"}

func TestImportsGoDownOnly(t *testing.T) { checkLayers(repository(t)) }

func checkLayers(t tree) {
	t.files(func(path string, file *ast.File, _ *token.FileSet) {
		from, ok := layerOf(filepath.Dir(path))
		if !ok {
			t.Errorf("%s: the folder has no place of its own in layers; give it one in tools/lint/layers_test.go", path)
			return
		}
		group := groupOf(filepath.Dir(path))
		if from == "core" && group < 0 {
			t.Errorf("%s is in no group of core; see docs/internals/architecture.md", path)
			return
		}
		for _, spec := range file.Imports {
			imported, _ := strconv.Unquote(spec.Path.Value)
			folder, ours := strings.CutPrefix(imported, module)
			if !ours {
				continue
			}
			to, _ := layerOf(folder)
			switch {
			case strings.HasSuffix(path, "_test.go") && testMayImport(path, folder):
			case from == "cmd/conclave" && serverSide[to] != nil && !slices.Contains(serverSide[to], filepath.Base(filepath.Dir(path))):
				t.Errorf("%s imports %s: only the command packages %v may", path, folder, serverSide[to])
			case isOtherEngine(path, folder) && !forTests(path) && !slices.Contains(mayImportEngines, from):
				t.Errorf("%s imports %s: only the list in server and the import know the engines", path, folder)
			case !allowed(from, to), !forTests(path) && within(path, "core") && groupOf(folder) > group:
				t.Errorf("%s imports %s, which is not below it", path, folder)
			}
		}
	})
}

func TestInternalHasNoExceptions(t *testing.T) {
	for directory, imports := range layers {
		if strings.HasPrefix(directory, "internal/") {
			t.Errorf("%s has its own entry in layers; if it needs another layer, move it out of internal", directory)
		}
		if within(directory, "api", "internal") && imports != "" {
			t.Errorf("%s may import %s, although every layer may import %[1]s", directory, imports)
		}
	}
}

func TestCoreLinksNoFeatures(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", module+"core").Output()
	if err != nil || !strings.Contains(string(out), module+"core/state") {
		t.Fatalf("go list: %v", err)
	}
	for linked := range strings.FieldsSeq(string(out)) {
		if within(linked, module+"govern", module+"lifecycle") {
			t.Errorf("core links %s; plug it in through core.Features", linked)
		}
	}
}
