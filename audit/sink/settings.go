package sink

import (
	"cmp"
	"crypto/tls"
	"maps"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

const (
	minEventBytes = 1024
	maxSettings   = 256 << 10
)

func invalid(text string, args ...any) error { return fault.New(fault.Invalid, text, args...) }

// Types returns the types of sinks.
func Types() []string { return slices.Sorted(maps.Keys(types)) }

// Open checks settings and returns their sink. It connects when the sink is first used.
func Open(settings *Settings, scope Scope, source Source) (*Sink, error) {
	k, known := types[settings.Type]
	if !known {
		return nil, invalid("the type of a sink must be one of %s", strings.Join(Types(), ", "))
	}
	for _, name := range Changes(new(Settings), settings) {
		if !slices.Contains(strings.Fields(commonSettings+k.settings), name) {
			return nil, invalid("%s does not apply to a sink of type %s", name, settings.Type)
		}
	}
	s := &Sink{settings: settings, source: source, format: format.Named(FormatOf(settings)), limit: int(settings.MaxEventBytes)}
	switch {
	case s.format == nil:
		return nil, invalid("the format must be native, vault, ocsf, ecs or cef")
	case s.limit != 0 && s.limit < minEventBytes:
		return nil, invalid("max_event_bytes must be at least %d", minEventBytes)
	case proto.Size(settings) > maxSettings, len(settings.Description) > 1024, len(settings.Address) > 2048:
		return nil, invalid("the settings are too large: the limits are 1024 bytes for the description, 2048 for the address and 256 KiB in total")
	case strings.ContainsFunc(settings.Address+settings.Token+settings.Username+settings.Index, unicode.IsControl):
		return nil, invalid("the address, token, username and index must each be one line without control characters")
	}
	var err error
	if s.filter, err = newFilter(settings.Include, settings.Exclude); err != nil {
		return nil, err
	}
	if s.transport, err = k.open(s, scope); err != nil {
		return nil, err
	}
	return s, nil
}

// Check returns what is wrong with settings.
func Check(settings *Settings, scope Scope) error {
	s, err := Open(settings, scope, Source{})
	if err == nil {
		s.Close()
	}
	return err
}

// FormatOf returns the name of a sink's format.
func FormatOf(s *Settings) string {
	if s.Type == "elasticsearch" || s.Type == "opensearch" {
		return cmp.Or(s.Format, format.ECS.Name)
	}
	return cmp.Or(s.Format, format.Native.Name)
}

// Redacted returns a copy of settings without the credentials.
func Redacted(s *Settings) *Settings {
	s = proto.CloneOf(s)
	s.Token, s.ClientKey, s.Format = "", "", FormatOf(s)
	return s
}

// Changes returns the names of the settings that differ.
func Changes(a, b *Settings) (names []string) {
	x, y := a.ProtoReflect(), b.ProtoReflect()
	fields := x.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); !x.Get(f).Equal(y.Get(f)) {
			names = append(names, string(f.Name()))
		}
	}
	return names
}

func (s *Sink) terms(scope Scope) outbound.Terms {
	return outbound.Terms{Loopback: s.settings.AllowLoopback || scope.Trusted, Signed: scope.Trusted}
}

func (s *Sink) tlsConfig(secure bool) (*tls.Config, error) {
	c, settings := &tls.Config{MinVersion: tls.VersionTLS12}, s.settings
	if !secure && settings.Ca+settings.ClientCertificate+settings.ClientKey != "" {
		return nil, invalid("certificates need an address with TLS: https:// or tls://")
	}
	if settings.Ca != "" {
		var ok bool
		if c.RootCAs, ok = pemtext.Pool(settings.Ca); !ok {
			return nil, invalid("ca must contain certificates in PEM format")
		}
	}
	if settings.ClientCertificate+settings.ClientKey != "" {
		pair, err := pemtext.KeyPair(settings.ClientCertificate, settings.ClientKey)
		if err != nil {
			return nil, invalid("client_certificate and client_key must be a matching, unencrypted pair in PEM format")
		}
		c.Certificates = []tls.Certificate{pair}
	}
	// These two settings are returned by the API.
	if strings.Contains(settings.Ca+settings.ClientCertificate, "PRIVATE KEY") {
		return nil, invalid("ca and client_certificate must not contain a private key; put the key in client_key")
	}
	return c, nil
}
