package evidencepack

import (
	"archive/zip"
	"bytes"
	"encoding/csv"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"golang.org/x/net/html"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// hostile is text that a user has chosen.
const hostile = `=cmd|' /C calc'!A0</td><script>alert(1)</script><img src=x onerror="alert(2)">;@SUM(1)` + "\n-2+3"

func cluster(seed byte) (Signer, Keys) {
	key := &[audit.SeedSize]byte{seed}
	return func(document []byte) (*audit.DocumentSignature, error) { return audit.SignDocument(key, document) }, Keys{audit.PublicKeyOf("c1", key)}
}

// samplePack has a text in every place that users can influence.
func samplePack(text string) *Pack {
	now, table := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC), NewTable("rows", "Rows", "a", "b")
	table.Add(text, text)
	it := &Item{
		Name: PolicyItem, Controls: []Control{{text, text}}, Violations: []Violation{{text, text, text, text, text}},
		Gaps: []string{text}, Limits: []string{text}, Tables: []*Table{table}, Days: []Day{{"2030-01-02", NotMet, 1}},
	}
	it.Conclude()
	p := &Pack{
		Header: Header{ID: "p1", Cluster: "c1", Framework: text, Title: text, Author: text, Since: now, Created: now},
		Items:  []*Item{it}, Changes: &Item{Name: "changes"}, Thresholds: table, Policy: []Section{{"Storage", []string{text}}},
	}
	for i, name := range append(slices.Sorted(maps.Keys(algorithms)), "rsa-2048", "rsa-2048", "hmac-256", "") {
		k := Key{Path: text, Kind: "issuer", Algorithm: AlgorithmNamed(name), Storage: text, Compromised: i == 0}
		if i%2 == 0 {
			k.Subject, k.Signature, k.Created, k.Expires, k.PublicOnly = text, "SHA256-RSA", now, now, true
		}
		p.Keys = append(p.Keys, k)
	}
	return p
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func archiveOf(t testing.TB, p *Pack) ([]byte, fstest.MapFS) {
	t.Helper()
	sign, _ := cluster(1)
	archive, _, err := p.Archive(sign)
	if err != nil {
		t.Fatal(err)
	}
	zipped, files := must(zip.NewReader(bytes.NewReader(archive), int64(len(archive)))), fstest.MapFS{}
	for _, f := range zipped.File {
		files[f.Name] = &fstest.MapFile{Data: must(fs.ReadFile(zipped, f.Name))}
	}
	return archive, files
}

// eachChange changes one byte at a time. A short run samples all but the first and last bytes.
func eachChange(t *testing.T, name string, content []byte, step int, verify func() error) {
	t.Helper()
	if err := verify(); err != nil {
		t.Fatalf("%s, unchanged: %v", name, err)
	}
	for i := range content {
		if i%testsize.Rounds(1, step) != 0 && i > 8 && i < len(content)-8 {
			continue
		}
		for _, bit := range []byte{0x01, 0x20} { // 0x20 changes the case of a letter
			content[i] ^= bit
			if verify() == nil {
				t.Fatalf("%s verifies after a change of byte %d", name, i)
			}
			content[i] ^= bit
		}
	}
}

func TestAnyChangeFailsVerification(t *testing.T) {
	t.Parallel()
	sign, keys := cluster(1)
	archive, files := archiveOf(t, samplePack("text"))
	verifyFiles := func() error { _, err := keys.VerifyFiles(files); return err }
	eachChange(t, "the ZIP file", archive, 5, func() error { _, err := keys.VerifyArchive(archive); return err })
	for _, other := range [][]byte{nil, archive[1:], archive[:len(archive)-1], slices.Concat(archive, []byte("0")), slices.Concat([]byte("0"), archive)} {
		if _, err := keys.VerifyArchive(other); err == nil {
			t.Errorf("%d of %d bytes verify", len(other), len(archive))
		}
	}
	for name, f := range maps.Clone(files) {
		eachChange(t, name, f.Data, 211, verifyFiles)
		if delete(files, name); verifyFiles() == nil {
			t.Errorf("the pack verifies without %s", name)
		}
		files[name] = f
	}
	if files["items/more.csv"] = new(fstest.MapFile); verifyFiles() == nil {
		t.Error("the pack verifies with an added file")
	}
	v := must(keys.VerifyArchive(archive))
	signOff := must(SignOff{Pack: v.ID, ManifestSHA256: v.ManifestSHA256, By: "bob", Time: v.Created, Comment: hostile}.Signed(sign))
	eachChange(t, "the sign-off", signOff, 23, func() error { return v.AddSignOff(keys, signOff) })
}

func TestOnlyTheClustersKeyVerifies(t *testing.T) {
	t.Parallel()
	sign, keys := cluster(1)
	forge, others := cluster(2)
	archive, files := archiveOf(t, samplePack("text"))
	if _, err := others.VerifyArchive(archive); err == nil {
		t.Error("another key verifies the ZIP file")
	}
	if _, err := others.VerifyFiles(files); err == nil || !strings.Contains(err.Error(), "not in the key file") {
		t.Errorf("another key on the files: %v", err)
	}
	v := must(slices.Concat(others, keys).VerifyArchive(archive))
	if v.AddSignOff(keys, must(SignOff{ManifestSHA256: v.ManifestSHA256}.Signed(forge))) == nil {
		t.Error("a sign-off by another key verifies")
	}
	if v.AddSignOff(keys, must(SignOff{Pack: v.ID, ManifestSHA256: Digest(nil)}.Signed(sign))) == nil {
		t.Error("the sign-off of another pack verifies")
	}
}

func elementsOf(page []byte) (elements []string, text string) {
	for node := range must(html.Parse(bytes.NewReader(page))).Descendants() {
		if node.Type == html.TextNode {
			text += node.Data
		} else {
			elements = append(elements, fmt.Sprint(node.Data, node.Attr))
		}
	}
	return elements, text
}

func TestUsersTextStaysText(t *testing.T) {
	t.Parallel()
	const harmless = "a harmless text that is long enough to wrap"
	_, plain := archiveOf(t, samplePack(harmless))
	_, files := archiveOf(t, samplePack(hostile))
	formula := regexp.MustCompile(`(^|[;\n])[=+\-@]`)
	for name, f := range files {
		switch path.Ext(name) {
		case ".html":
			want, plainText := elementsOf(plain[name].Data)
			got, text := elementsOf(f.Data)
			if !slices.Equal(got, want) || text != strings.ReplaceAll(plainText, harmless, hostile) || !strings.Contains(text, hostile) {
				t.Errorf("the text has changed the markup of %s, or was changed itself", name)
			}
		case ".csv":
			rows := must(csv.NewReader(bytes.NewReader(f.Data)).ReadAll())
			if cells := slices.Concat(rows...); slices.ContainsFunc(cells, formula.MatchString) || len(rows) != bytes.Count(plain[name].Data, []byte("\n")) {
				t.Errorf("%s has a formula or another row: %q", name, rows)
			}
		}
	}
}

// cycloneDX compiles the official schema, which comes with the library's module.
func cycloneDX(t *testing.T) *jsonschema.Schema {
	t.Helper()
	module := must(exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/CycloneDX/cyclonedx-go").Output())
	const base = "http://cyclonedx.org/schema/"
	c := jsonschema.NewCompiler()
	c.AssertFormat()
	for _, name := range []string{"bom-1.6", "spdx", "jsf-0.82"} {
		found := must(filepath.Glob(filepath.Join(strings.TrimSpace(string(module)), "schema", name+".schema*.json")))
		if err := c.AddResource(base+name+".schema.json", must(jsonschema.UnmarshalJSON(bytes.NewReader(must(os.ReadFile(found[0])))))); err != nil {
			t.Fatal(err)
		}
	}
	return must(c.Compile(base + "bom-1.6.schema.json"))
}

func TestCBOMIsValidCycloneDX(t *testing.T) {
	t.Parallel()
	_, files := archiveOf(t, samplePack(hostile))
	text, official := string(files["cbom.cdx.json"].Data), cycloneDX(t)
	validate := func(text string) error {
		return official.Validate(must(jsonschema.UnmarshalJSON(strings.NewReader(text))))
	}
	if err := validate(text); err != nil {
		t.Fatal(err)
	}
	if validate(strings.ReplaceAll(text, `"kem"`, `"magic"`)) == nil {
		t.Error("the schema accepts an unknown primitive")
	}
	for _, ref := range regexp.MustCompile(`Ref": (".*")`).FindAllStringSubmatch(text, -1) {
		if n := strings.Count(text, `"bom-ref": `+ref[1]); n != 1 {
			t.Errorf("%s names %d components", ref[1], n)
		}
	}
	for name, want := range map[string]string{"RSA-2048": "yes", "Ed25519": "yes", "AES-256-GCM": "no", "ML-DSA-65": "no", "unknown": "unknown"} {
		if got := regexp.MustCompile(`(?s)"name": "` + name + `".*?quantum-vulnerable",\s*"value": "(\w+)"`).FindStringSubmatch(text); got[1] != want {
			t.Errorf("%s is marked as quantum-vulnerable: %s, want %s", name, got[1], want)
		}
	}
}

func FuzzVerify(f *testing.F) {
	_, keys := cluster(1)
	_, files := archiveOf(f, samplePack("text"))
	f.Add(files[manifestFile].Data, files[signatureFile].Data)
	f.Fuzz(func(t *testing.T, manifest, signature []byte) {
		_, err := keys.VerifyFiles(fstest.MapFS{manifestFile: {Data: manifest}, signatureFile: {Data: signature}})
		if err == nil || new(Verified).AddSignOff(keys, signature) == nil {
			t.Error("a pack without files, or a made-up sign-off, verifies")
		}
	})
}
