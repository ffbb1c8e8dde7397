package idtoken

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/span"
)

const (
	maxTemplate = 16 << 10
	maxClaims   = 64 << 10
)

var (
	reservedClaims = []string{"aud", "exp", "iat", "iss", "jti", "namespace", "sub"}

	placeholder = lazyregexp.New(`\{\{([^{}]*)\}\}`)
	offsetTime  = lazyregexp.New(`^time\.now\.(plus|minus)\.(.+)$`)
	aliasMap    = lazyregexp.New(`^identity\.entity\.aliases\.([^.]+)\.(metadata|custom_metadata)$`)
)

// checkTemplate accepts placeholders only as whole JSON values, so that a caller's metadata can
// neither name nor add a claim.
func checkTemplate(template string) error {
	if len(template) > maxTemplate {
		return invalid("template must not exceed %d KiB", maxTemplate>>10)
	}
	claims, err := render(template, func(name string) (any, error) {
		_, err := valueOf(name, new(policy.Subject), time.Time{})
		return []string{""}, err // it is invalid as a name and inside a string
	})
	for name := range claims {
		// Some verifiers match claim names without regard to case.
		if slices.ContainsFunc(reservedClaims, func(reserved string) bool { return strings.EqualFold(name, reserved) }) {
			return invalid("template cannot set the claims %s", strings.Join(reservedClaims, ", "))
		}
	}
	return err
}

// render returns the claims of a template.
func render(template string, value func(name string) (any, error)) (map[string]any, error) {
	var text []byte
	end := 0
	for _, at := range placeholder.FindAllStringSubmatchIndex(template, -1) {
		v, err := value(strings.TrimSpace(template[at[2]:at[3]]))
		if err != nil {
			return nil, err
		}
		encoded, _ := json.Marshal(v) // strings and numbers always encode
		text, end = append(append(text, template[end:at[0]]...), encoded...), at[1]
		if len(text) > maxClaims {
			return nil, invalid("the claims exceed %d KiB; remove groups or metadata from the role's template", maxClaims>>10)
		}
	}
	fields, err := engine.Object(append(text, template[end:]...))
	if err != nil {
		return nil, invalid(`template must be a JSON object with unique names and unquoted placeholders, such as {"name": {{identity.entity.name}}}`)
	}
	claims := map[string]any{}
	for name, field := range fields {
		claims[name] = field
	}
	return claims, nil
}

// valueOf returns what a placeholder stands for. A missing value is the empty one of its type.
func valueOf(name string, s *policy.Subject, now time.Time) (any, error) {
	switch name {
	case "time.now":
		return now.Unix(), nil
	case "identity.entity.metadata":
		return object(s.Entity.Metadata), nil
	case "identity.entity.groups.ids":
		return ofGroups(s, func(g policy.Named) string { return g.ID }), nil
	case "identity.entity.groups.names":
		return ofGroups(s, func(g policy.Named) string { return g.Name }), nil
	}
	if m := offsetTime.FindStringSubmatch(name); m != nil {
		seconds, ok := span.Seconds(m[2])
		if !ok {
			return nil, invalid("template has an invalid duration; a valid example is {{time.now.plus.1h}}")
		}
		if m[1] == "minus" {
			seconds = -seconds
		}
		return now.Unix() + seconds, nil
	}
	if m := aliasMap.FindStringSubmatch(name); m != nil {
		var alias policy.Alias
		if i := slices.IndexFunc(s.Aliases, func(a policy.Alias) bool { return a.Mount == m[1] }); i >= 0 {
			alias = s.Aliases[i]
		}
		if m[2] == "metadata" {
			return object(alias.Metadata), nil
		}
		return object(alias.CustomMetadata), nil
	}
	reference, err := engine.ParseReference(name)
	if err != nil {
		return nil, invalid("the role %v", err)
	}
	return s.Value(reference), nil
}

// object returns a map that does not encode as null.
func object(m map[string]string) map[string]string { return maps.Collect(maps.All(m)) }

func ofGroups(s *policy.Subject, field func(policy.Named) string) []string {
	all := make([]string, len(s.Groups))
	for i, g := range s.Groups {
		all[i] = field(g)
	}
	slices.Sort(all)
	return all
}
