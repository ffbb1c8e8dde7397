package pki

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
)

// sameOperations are the routes that Vault's API has under several paths.
var sameOperations = [][]string{
	{"root/generate/{exported}", "root/rotate/{exported}", "issuers/generate/root/{exported}"},
	{"intermediate/generate/{exported}", "issuers/generate/intermediate/{exported}"},
	{"config/ca", "issuers/import/bundle"},
	{"config/issuers", "root/replace"},
}

// shortPaths maps what follows issuer/REF/ to the route that does the same with the issuer of a
// role, or of the field issuer_ref.
var shortPaths = map[string]string{
	"issue/{role}": "issue/{role}", "sign/{role}": "sign/{role}", "sign-verbatim/{role}": "sign-verbatim/{role}",
	"sign-verbatim": "sign-verbatim", "sign-intermediate": "root/sign-intermediate", "sign-self-issued": "root/sign-self-issued",
}

// withSynonyms makes a policy's restrictions apply to each way of naming an issuer, a key or an
// operation. A role's issuer is not the caller's choice, so issue/ROLE has no synonyms.
func withSynonyms(routes []engine.Route) []engine.Route {
	for i, r := range routes {
		switch template := r.Template(); {
		case r.Anonymous:
		case strings.HasPrefix(template, issuerPattern):
			routes[i].Synonyms = issuerSynonyms
		case strings.HasPrefix(template, keyPrefix):
			routes[i].Synonyms = keySynonyms
		case slices.Contains([]string{"sign-verbatim", "root/sign-intermediate", "root/sign-self-issued"}, template):
			routes[i].Synonyms = fieldSynonyms
		case r.Verb == engine.Write:
			if n := slices.IndexFunc(sameOperations, func(same []string) bool { return slices.Contains(same, template) }); n >= 0 {
				routes[i] = r.SameAs(sameOperations[n]...)
			}
		}
	}
	return routes
}

// refsOf returns all that select the same entry as a reference. An unknown one has none.
func refsOf(entries []*entry, ref, defaultID string) (refs []string) {
	e, err := resolve("", entries, ref, defaultID)
	if err != nil {
		return nil
	}
	if e.Name != "" {
		refs = append(refs, e.Name)
	}
	if e.Id == defaultID {
		refs = append(refs, defaultRef)
	}
	return append(refs, e.Id)
}

func synonymsAt(call *engine.Call, prefix string, refs []string, suffix string) (all []engine.Synonym) {
	for _, ref := range refs {
		all = append(all, engine.Synonym{Verb: call.Route.Verb, Path: prefix + ref + suffix})
	}
	return all
}

func issuerSynonyms(call *engine.Call, _ proto.Message) ([]engine.Synonym, error) {
	c, err := readCatalog(call)
	ref, operation := call.Param("issuer_ref"), strings.TrimPrefix(call.Route.Template(), issuerPattern)
	others := slices.DeleteFunc(refsOf(c.Issuers, ref, c.DefaultIssuer), func(other string) bool { return other == ref })
	all := synonymsAt(call, issuerPrefix, others, call.Fill(operation))
	if call.Route.Impact.StandsFor == issuerPattern {
		all = append(all, synonymsAt(call, issuerPrefix, others, "")...)
	}
	if short := shortPaths[strings.TrimPrefix(operation, "/")]; short != "" {
		all = append(all, engine.Synonym{Verb: call.Route.Verb, Path: call.Fill(short)})
	}
	return all, err
}

// fieldSynonyms is for the routes that take their issuer from the input.
func fieldSynonyms(call *engine.Call, input proto.Message) ([]engine.Synonym, error) {
	ref := defaultRef
	if in, ok := input.(interface{ GetIssuerRef() string }); ok {
		ref = in.GetIssuerRef()
	}
	c, err := readCatalog(call)
	return synonymsAt(call, issuerPrefix, refsOf(c.Issuers, ref, c.DefaultIssuer), "/"+strings.TrimPrefix(call.Route.Pattern, "root/")), err
}

func keySynonyms(call *engine.Call, _ proto.Message) ([]engine.Synonym, error) {
	c, err := readCatalog(call)
	return synonymsAt(call, keyPrefix, refsOf(c.Keys, call.Path, c.DefaultKey), ""), err
}
