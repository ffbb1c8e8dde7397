package scenarios_test

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/govern/evidence/collect"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(fault.Detail(err))
	}
	return value
}

// pack is a downloaded and verified pack.
type pack struct {
	*conclavev1.EvidencePack
	archive []byte
	files   *zip.Reader
}

func open(p *conclavev1.EvidencePack, archive []byte, keys string) *pack {
	must(must(evidencepack.ReadKeys([]byte(keys))).VerifyArchive(archive))
	return &pack{p, archive, must(zip.NewReader(bytes.NewReader(archive), int64(len(archive))))}
}

func (p *pack) file(name string) string { return string(must(fs.ReadFile(p.files, name))) }

func (p *pack) item(name string) *evidencepack.Item {
	it := new(evidencepack.Item)
	return must(it, json.Unmarshal([]byte(p.file("items/"+name+".json")), it))
}

// violations returns those without an exception, as "item: object".
func (p *pack) violations() (all []string) {
	for _, it := range p.Items {
		for _, v := range p.item(it.Item).Violations {
			if v.Accepted == "" {
				all = append(all, it.Item+": "+path.Join(v.Namespace, v.Object))
			}
		}
	}
	slices.Sort(all)
	return all
}

func (p *pack) gaps() []string {
	all := p.item("changes").Gaps
	for _, it := range p.Items {
		all = append(all, p.item(it.Item).Gaps...)
	}
	return all
}

// with returns the items that have one of the results.
func (p *pack) with(results ...string) (names []string) {
	for _, it := range p.Items {
		if slices.Contains(results, it.Result) {
			names = append(names, it.Item)
		}
	}
	return names
}

// String has everything that keeps an item from being met.
func (p *pack) String() (text string) {
	for _, name := range p.with(evidencepack.NotMet, evidencepack.NoEvidence) {
		text += "\n" + name + ": " + p.file("items/"+name+".csv")
	}
	return text
}

// frameworkWith defines a framework with all items.
func frameworkWith(thresholds string) string {
	return fmt.Sprintf(`{"title": "All items", "thresholds": %s, "controls": [{"id": "1", "summary": "everything", "items": %s}]}`,
		thresholds, must(json.Marshal(collect.Items())))
}

func passwordPolicy(length int) string {
	return fmt.Sprintf(`{"policy": "length = %d\nrule \"charset\" { charset = \"abcdefghijklmnopqrstuvwxyz\" }"}`, length)
}
