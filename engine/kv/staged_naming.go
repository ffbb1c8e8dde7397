package kv

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// maxStagedDescription is the limit of AWS, in characters.
	maxStagedDescription = 2048
)

// checkSuffix keeps a write to the ARN of a purged secret from changing its successor.
func (s *staged) checkSuffix(want *string) error {
	if want != nil && *want != s.record.Naming.GetArnSuffix() {
		return engine.ErrNoSecret
	}
	return nil
}

// oneLine returns the KV form of a description from an AWS client.
func oneLine(description string) string {
	line := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, description)
	return strings.ToValidUTF8(line[:min(len(line), MaxDescription)], "")
}

// keepDescription stores a description that differs from its KV form.
func (s *staged) keepDescription(description string) error {
	switch s.record.Description = ""; {
	case description == oneLine(description):
	case utf8.RuneCountInString(description) > maxStagedDescription:
		return fault.New(fault.Invalid, "the description can have at most %d characters", maxStagedDescription)
	default:
		s.record.Description = description
	}
	return nil
}

// description returns what an AWS client wrote, unless another API has replaced it.
func (s *staged) description() string {
	if oneLine(s.record.Description) == s.index.Description {
		return s.record.Description
	}
	return s.index.Description
}
