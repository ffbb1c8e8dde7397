//go:build linux

package adopt

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// packages is what dpkg and ucf know about configuration files.
type packages struct {
	root string
	// shipped has the MD5 of each conffile. It is empty for a file that ucf manages.
	shipped map[string]string
	scripts [][]byte
}

func (h *Host) packages() *packages {
	if h.installed != nil {
		return h.installed
	}
	p := &packages{root: strings.TrimSuffix(h.Root, "/"), shipped: map[string]string{}}
	for _, name := range []string{"registry", "hashfile"} {
		data, _ := os.ReadFile(p.root + "/var/lib/ucf/" + name)
		for line := range strings.Lines(string(data)) {
			if i := strings.Index(line, "/"); i >= 0 {
				p.shipped[p.root+strings.TrimSpace(line[i:])] = ""
			}
		}
	}
	status, _ := os.ReadFile(p.root + "/var/lib/dpkg/status")
	conffiles := false
	for line := range strings.Lines(string(status)) {
		if line[0] != ' ' {
			conffiles = strings.HasPrefix(line, "Conffiles:")
		} else if i := strings.LastIndex(line, " "); conffiles && i > 0 {
			p.shipped[p.root+line[1:i]] = strings.TrimSpace(line[i:])
		}
	}
	scripts, _ := filepath.Glob(p.root + "/var/lib/dpkg/info/*.postinst")
	for _, name := range scripts {
		data, _ := os.ReadFile(name)
		p.scripts = append(p.scripts, data)
	}
	h.installed = p
	return p
}

// packageFile reports whether an upgrade may write to a file. A script often has the directory in a
// variable, so the directory and the name can occur separately.
func (h *Host) packageFile(name string) bool {
	p := h.packages()
	below, inEtc := strings.CutPrefix(name, p.root+"/etc/")
	if _, listed := p.shipped[name]; listed || !inEtc {
		return listed
	}
	top, _, _ := strings.Cut(below, "/")
	word, err := regexp.Compile(`[^\w.-]` + regexp.QuoteMeta(filepath.Base(name)) + `([^\w./-]|$)`)
	return err == nil && slices.ContainsFunc(p.scripts, func(script []byte) bool { return bytes.Contains(script, []byte("/etc/"+top)) && word.Match(script) })
}

// stores are the directories in which Debian's tools keep copies of an application's password.
func (p *packages) stores() []string {
	return []string{p.root + "/etc/dbconfig-common", p.root + "/var/lib/ucf/cache"}
}

// unchanged reports whether a file is as its package ships it, and therefore public.
func (p *packages) unchanged(name string, data []byte) bool {
	return p.shipped[name] != "" && p.shipped[name] == fmt.Sprintf("%x", md5.Sum(data))
}

// listUpgradeCopies reports what ucf has saved under the name of a link's target.
func (h *Host) listUpgradeCopies(r *Report) {
	copies, _ := filepath.Glob(filepath.Join("/", h.Root, "var/lib/ucf/cache", strings.ReplaceAll(h.directory()+"/*", "/", ":")))
	for _, name := range copies {
		r.remains("A package upgrade wrote %s. Delete it, and rotate any password that it has.", name)
	}
}
