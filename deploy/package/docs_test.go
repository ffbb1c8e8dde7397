package package_test

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The package had two pages, whose links led to others that it lacked.
func TestShippedPagesLinkToShippedFiles(t *testing.T) {
	t.Parallel()
	manifest, err := os.ReadFile("nfpm.yaml")
	if err != nil {
		t.Fatal(err)
	}
	shipped := map[string]string{} // sources by destination
	for _, m := range regexp.MustCompile(`src: "?([^",]+)"?, dst: ([^,]+),`).FindAllStringSubmatch(string(manifest), -1) {
		sources, _ := filepath.Glob("../../" + m[1])
		for _, source := range sources {
			if strings.HasSuffix(m[2], "/") {
				shipped[m[2]+filepath.Base(source)] = source
			} else {
				shipped[m[2]] = source
			}
		}
	}
	links := 0
	for page, source := range shipped {
		if path.Ext(page) != ".md" {
			continue
		}
		text, err := os.ReadFile(source)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`\]\(([^):#]+)[)#]`).FindAllStringSubmatch(string(text), -1) {
			to := path.Join(path.Dir(page), m[1])
			there := shipped[to] != ""
			for file := range shipped {
				there = there || path.Dir(file) == to
			}
			if links++; !there {
				t.Errorf("%s links to %s, which is not in the package", page, m[1])
			}
		}
	}
	if links == 0 {
		t.Error("no links were found")
	}
}
