package access

import (
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// callRoute sends one request, prints its warnings and decodes the response into out.
func callRoute[Out proto.Message](c *cobra.Command, verb, path string, in proto.Message, out Out) (Out, error) {
	input, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(in)
	if err != nil {
		return out, cli.Usagef("an argument is not valid UTF-8")
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return out, err
	}
	r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: verb, Path: path, Input: input})
	if err != nil {
		return out, err
	}
	cli.ShowWarnings(c, r)
	return out, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(r.Output, out)
}

// printableLines escapes what another user's text could hide on a terminal.
func printableLines(text string) cli.Line {
	lines := strings.Split(strings.TrimSuffix(strings.NewReplacer("\t", "    ", "\r\n", "\n").Replace(text), "\n"), "\n")
	for i := range lines {
		lines[i] = cli.Printable(lines[i])
	}
	return cli.Line(strings.Join(lines, "\n"))
}
