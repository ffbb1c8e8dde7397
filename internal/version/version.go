// Package version has the one version that the command, the nodes and the package report.
package version

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Number is the version of this source tree. The script deploy/package/common.sh reads this line.
const Number = "0.8.0-dev"

const module = "github.com/conclave-secrets/conclave"

// release replaces Number when the package is built with an explicit VERSION.
var release string

// String returns the version, followed by "+" and the commit if Go has recorded one.
func String() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		return of(info)
	}
	return Number
}

var pseudoVersion = lazyregexp.New(`\d{14}-([0-9a-f]{12})`)

func of(info *debug.BuildInfo) string {
	if info.Main.Path != module { // the commit is that of a program that embeds the server
		return Number
	}
	var commit, modified string
	if parts := pseudoVersion.FindStringSubmatch(info.Main.Version); parts != nil { // go install
		commit = parts[1]
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			modified = ".dirty"
		}
	}
	if commit == "" {
		return Number
	}
	return fmt.Sprintf("%s+%.7s%s", Number, commit, modified)
}

// Compare orders two versions. A prerelease precedes its release, and the commit is ignored.
func Compare(a, b string) int { return slices.Compare(rank(a), rank(b)) }

func rank(version string) []int {
	version, _, _ = strings.Cut(version, "+")
	r := make([]int, 4)
	_, _ = fmt.Sscanf(version, "%d.%d.%d", &r[0], &r[1], &r[2]) // anything else is the oldest
	if !strings.Contains(version, "-") {
		r[3] = 1
	}
	return r
}

// The build of a release sets these if it knows where the release is published.
var downloads, image string

// Downloads returns the URL of the directory with this release's files, or "".
func Downloads() string { return downloads }

// Image returns the name and tag of this release's container image, or "".
func Image() string { return image }
