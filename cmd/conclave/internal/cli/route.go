package cli

import (
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// CallRoute sends one request, prints its warnings and decodes the response into out.
func CallRoute[Out proto.Message](c *cobra.Command, verb, path string, in proto.Message, out Out) (Out, error) {
	input, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(in)
	if err != nil {
		return out, Usagef("an argument is not valid UTF-8")
	}
	cluster, err := Connect(c)
	if err != nil {
		return out, err
	}
	r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: verb, Path: path, Input: input})
	if err != nil {
		return out, err
	}
	ShowWarnings(c, r)
	return out, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(r.Output, out)
}
