package kv

import (
	"encoding/json"
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func TestBytesReadAsAnObject(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"s3cret": `{"value":"s3cret"}`, "a \"b\"\n": `{"value":"a \"b\"\n"}`, "": `{"value":""}`, "\xff\x00": `{"encoding":"base64","value":"/wA="}`,
	} {
		text, err := encodeGet(&conclavev1.GetResponse{Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(value)}}, Version: new(conclavev1.Version)})
		var got struct{ Data json.RawMessage }
		if err != nil || json.Unmarshal(text, &got) != nil || string(got.Data) != want {
			t.Errorf("%q reads as %s (%v), want %s", value, text, err, want)
		}
	}
}

func TestCustomMetadataIsKept(t *testing.T) {
	t.Parallel()
	fields := map[string]string{"team": "a", "Ünï": "b c", "z": `"`}
	got, err := decodeCustom(encodeCustom(fields))
	if err != nil || !reflect.DeepEqual(got.Fields, fields) {
		t.Errorf("got %v (%v)", got, err)
	}
}

// FuzzShapes decodes anything without a panic, and makes nothing that does not encode.
func FuzzShapes(f *testing.F) {
	f.Add([]byte(`{"data": {"a": 1}, "options": {"cas": 1}}`))
	f.Add([]byte(`{"custom_metadata": {"a": null, "b": "c"}, "max_versions": null, "class": "tls-cert", "delete_version_after": "3h"}`))
	f.Add([]byte(`{"versions": ["1", 2]}`))
	f.Add(encodeCustom(map[string]string{"a": "b"}))
	f.Fuzz(func(t *testing.T, text []byte) {
		_, _, _ = decodeWritten(text)
		for _, decode := range []func([]byte) (proto.Message, error){decodePut, decodePatch, decodeVersions, decodeNamed, decodeMetadata(true), decodeMetadata(false)} {
			if m, err := decode(text); err == nil {
				if _, err := proto.Marshal(m); err != nil {
					t.Error(err)
				}
			}
		}
		if m, err := decodeCustom(text); err == nil && m != nil {
			if _, err := json.Marshal(m.Fields); err != nil {
				t.Error(err)
			}
		}
	})
}

// A rule that keeps readers from naming versions did not know that stages name them, too.
func TestStagesCountAsVersionsForRules(t *testing.T) {
	t.Parallel()
	for stage, want := range map[string]bool{"": false, "current": false, "previous": true, "pending": true} {
		if _, named := fields(&conclavev1.GetRequest{Stage: stage})["version"]; named != want {
			t.Errorf("stage %q names a version: %v", stage, named)
		}
	}
}

// A patch with "" for custom metadata was merged as no fields, and so took nothing back.
func TestPatchTakesCustomMetadataBack(t *testing.T) {
	t.Parallel()
	for custom, merges := range map[string]bool{`""`: false, `null`: false, `{}`: true, `{"a": "b"}`: true, `"a=b"`: true} {
		in, err := decodeMetadata(true)([]byte(`{"custom_metadata": ` + custom + `}`))
		if err != nil {
			t.Fatal(err)
		}
		if got := in.(*conclavev1.WriteMetadataRequest).Metadata.CustomMetadata; got == nil || got.Merge != merges {
			t.Errorf("%s is read as %v", custom, got)
		}
	}
}
