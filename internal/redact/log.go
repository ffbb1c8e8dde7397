package redact

import (
	"context"
	"fmt"
	"log/slog"
)

// Logger returns a logger that redacts messages and attributes.
func Logger(l *slog.Logger) *slog.Logger {
	if l == nil {
		return nil
	}
	if _, redacts := l.Handler().(handler); redacts {
		return l
	}
	return slog.New(handler{l.Handler()})
}

type handler struct{ slog.Handler }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	clean := slog.NewRecord(r.Time, r.Level, Text(r.Message), r.PC)
	for a := range r.Attrs {
		clean.AddAttrs(attribute(a))
	}
	return h.Handler.Handle(ctx, clean)
}

func (h handler) WithAttrs(all []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attributes(all))}
}

func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }

func attributes(all []slog.Attr) (clean []slog.Attr) {
	for _, a := range all {
		clean = append(clean, attribute(a))
	}
	return clean
}

// attribute keeps the type of a value that has no credential.
func attribute(a slog.Attr) slog.Attr {
	a.Value = a.Value.Resolve()
	if kind := a.Value.Kind(); kind == slog.KindGroup {
		a.Value = slog.GroupValue(attributes(a.Value.Group())...)
	} else if kind == slog.KindString || kind == slog.KindAny {
		text := fmt.Sprint(a.Value.Any())
		if clean := Text(text); clean != text {
			a.Value = slog.StringValue(clean)
		}
	}
	return a
}
