package pki

import (
	"cmp"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// grants counts every role as a use of every issuer, because a role can follow the default issuer.
func grants(tx engine.Tx, name string, _ engine.Grants) (g engine.Grants, err error) {
	const each = engine.AnySegment
	switch prefix, rest, _ := strings.Cut(name, "/"); prefix + "/" {
	case rolePrefix:
		for _, base := range []string{"", issuerPrefix + each + "/"} {
			g.Use = append(g.Use, engine.Permissions(engine.Write, base+"issue/"+rest, base+"sign/"+rest)...)
			g.Use = append(g.Use, signingAnyName(base)...)
		}
		g.Change = edits(name)
	case issuerPrefix:
		c, err := readCatalog(&engine.Call{Tx: tx})
		if err != nil {
			return g, err
		}
		g.Shared, g.Change = true, engine.Permissions(engine.Delete, "root")
		bases := []string{""}
		issuer, _ := c.issuer(rest)
		for _, ref := range []string{rest, issuer.GetName(), "default"} {
			if ref != "" && (ref != "default" || c.DefaultIssuer == rest) {
				bases, g.Change = append(bases, issuerPrefix+ref+"/"), append(g.Change, edits(issuerPrefix+ref)...)
			}
		}
		for _, base := range bases {
			g.Use = append(g.Use, engine.Permissions(engine.Write, base+"issue/"+each, base+"sign/"+each)...)
			g.Use = append(g.Use, signingAnyName(base)...)
		}
	}
	return g, nil
}

// signingAnyName returns the endpoints that no role restricts. Base is empty or names an issuer.
func signingAnyName(base string) []engine.Permission {
	return engine.Permissions(engine.Write,
		base+"sign-verbatim", base+"sign-verbatim/"+engine.AnySegment, cmp.Or(base, "root/")+"sign-intermediate")
}

func edits(path string) []engine.Permission {
	return append(engine.WriteOrDelete(path), engine.Permission{Verb: engine.Patch, Path: path})
}
