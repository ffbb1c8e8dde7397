package vaultsnapshot

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// sealSettings finds a type of seal in Vault's server configuration. It only scans the words,
// because Vault accepts JSON and a version of HCL that today's parser rejects.
func sealSettings(text []byte, sealType string) (map[string]string, error) {
	words := wordsOf(text)
	for n := 2; n < len(words); n++ {
		if words[n-2] != "seal" || words[n-1] != sealType {
			continue
		}
		length := slices.Index(words[n:], "}")
		if length < 0 || length%2 != 0 {
			return nil, errors.New(`the seal block cannot be parsed; write each setting as name = "value"`)
		}
		settings := map[string]string{}
		for pair := range slices.Chunk(words[n:n+length], 2) {
			if !strings.HasPrefix(pair[1], "env://") && !strings.HasPrefix(pair[1], "file://") { // these refer to Vault's host
				settings[pair[0]] = pair[1]
			}
		}
		if disabled, _ := strconv.ParseBool(settings["disabled"]); !disabled {
			return settings, nil
		}
	}
	return nil, fmt.Errorf("the configuration has no enabled seal %q block; specify Vault's server configuration", sealType)
}

// wordsOf returns the names, values and closing braces of a configuration.
func wordsOf(text []byte) (words []string) {
	tokens, _ := hclsyntax.LexConfig(text, "", hcl.InitialPos) // other blocks need not be valid
	var quoted []byte
	for _, t := range tokens {
		switch {
		case t.Type == hclsyntax.TokenCQuote:
			var word string
			_ = json.Unmarshal(append(quoted, '"'), &word) // a malformed value is reported as missing
			words, quoted = append(words, word), nil
		case t.Type == hclsyntax.TokenOQuote, quoted != nil:
			quoted = append(quoted, t.Bytes...)
		case t.Type == hclsyntax.TokenIdent, t.Type == hclsyntax.TokenNumberLit, t.Type == hclsyntax.TokenCBrace:
			words = append(words, string(t.Bytes))
		}
	}
	return words
}
