package driver

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// Expand decodes statements as Vault does: each string can also be a JSON list, or either form in
// Base64. Empty statements are omitted.
func Expand(texts []string) (all []string) {
	for _, text := range texts {
		text = strings.TrimSpace(text)
		if plain, err := base64.StdEncoding.DecodeString(text); err == nil && utf8.Valid(plain) {
			text = strings.TrimSpace(string(plain))
		}
		var list []string
		if json.Unmarshal([]byte(text), &list) != nil {
			list = []string{text}
		}
		for _, one := range list {
			if one = strings.TrimSpace(one); one != "" {
				all = append(all, one)
			}
		}
	}
	return all
}
