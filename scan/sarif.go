package scan

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"strings"
)

// object is a part of a SARIF log. The format nests too deeply for a type per level.
type object = map[string]any

// WriteSARIF writes a result in SARIF 2.1.0, which code hosting sites display. It contains no value
// and no line of a file. version is that of the program.
func (r *Result) WriteSARIF(w io.Writer, version string) error {
	rules, results, notifications := []object{}, []object{}, []object{}
	ruleIndex := map[string]int{}
	for _, f := range r.Findings {
		if _, ok := ruleIndex[f.Rule]; !ok {
			ruleIndex[f.Rule] = len(rules)
			rules = append(rules, object{
				"id": f.Rule, "shortDescription": object{"text": cmp.Or(f.description, f.Rule)},
				"help":       object{"text": "Rotate the secret, then remove it from the file."},
				"properties": object{"tags": []string{"security"}, "security-severity": "8.0"},
			})
		}
		results = append(results, f.sarif(ruleIndex[f.Rule]))
	}
	for _, g := range r.Gaps {
		notifications = append(notifications, object{"level": "error", "message": sarifMessage("Not scanned: " + g.Path + ": " + g.Reason)})
	}
	for _, warning := range r.Warnings {
		notifications = append(notifications, object{"level": "warning", "message": sarifMessage(warning)})
	}
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(object{
		"$schema": "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json",
		"version": "2.1.0",
		"runs": []object{{
			"tool":        object{"driver": object{"name": "Conclave", "version": version, "rules": rules}},
			"invocations": []object{{"executionSuccessful": r.Complete(), "toolExecutionNotifications": notifications}},
			"columnKind":  "unicodeCodePoints",
			"results":     results,
		}},
	})
}

// sarifMessage escapes brackets, which would turn a file name into a link.
func sarifMessage(text string) object {
	return object{"text": strings.NewReplacer("[", `\[`, "]", `\]`).Replace(text)}
}

func (f *Finding) sarif(ruleIndex int) object {
	uri := url.URL{Path: f.Path}
	if f.Layer != "" {
		uri.Path = strings.TrimPrefix(f.Path, "/")
	} else if filepath.IsAbs(filepath.FromSlash(f.Path)) {
		uri = url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(f.Path, "/")}
	}
	text := fmt.Sprintf("A secret of the class %s is in %s", f.Class, f.Path)
	if f.Commit != "" {
		text += ", since commit " + f.Commit
	} else if f.Layer != "" {
		text += ", in layer " + f.Layer
	}
	result := object{
		"ruleId": f.Rule, "ruleIndex": ruleIndex, "level": "error", "message": sarifMessage(text + "."),
		"properties": object{"class": f.Class},
		"locations": []object{{"physicalLocation": object{
			"artifactLocation": object{"uri": uri.String()},
			"region":           object{"startLine": max(f.Line, 1), "startColumn": max(f.Column, 1)},
		}}},
	}
	if f.Fingerprint != "" {
		// GitHub tracks an alert by primaryLocationLineHash.
		result["partialFingerprints"] = object{"conclave/v1": f.Fingerprint, "primaryLocationLineHash": f.Fingerprint + ":1"}
	}
	return result
}
