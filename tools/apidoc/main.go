// Command apidoc reads the output of `buf build` and prints the name and comment of each field of
// the public API, separated by a tab.
package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

const api = "conclave.v1"

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	image, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	set := new(descriptorpb.FileDescriptorSet)
	if err := proto.Unmarshal(image, set); err != nil {
		return err
	}
	files, err := protodesc.NewFiles(set)
	if err != nil {
		return err
	}
	var lines []string
	files.RangeFilesByPackage(api, func(f protoreflect.FileDescriptor) bool {
		lines = describe(lines, f.Messages())
		return true
	})
	if len(lines) == 0 {
		return fmt.Errorf("the input has no comments of package %s", api)
	}
	slices.Sort(lines)
	_, err = fmt.Fprintln(os.Stdout, strings.Join(lines, "\n"))
	return err
}

func describe(lines []string, messages protoreflect.MessageDescriptors) []string {
	for i := range messages.Len() {
		m := messages.Get(i)
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			if words := strings.Fields(f.ParentFile().SourceLocations().ByDescriptor(f).LeadingComments); len(words) > 0 {
				lines = append(lines, strings.TrimPrefix(string(f.FullName()), api+".")+"\t"+strings.Join(words, " "))
			}
		}
		lines = describe(lines, m.Messages())
	}
	return lines
}
