package drill

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"sync"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

//go:embed page.html
var pageText string

var page = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("page").Funcs(template.FuncMap{
		"when": func(layout string, t *timestamppb.Timestamp) string { return t.AsTime().Format(layout) },
	}).Parse(pageText))
})

// embedded finds the signed report in its page.
var embedded = lazyregexp.New(`<meta name="conclave-report" content="([\w-]+)">`)

// JSON writes a report for programs.
func JSON(r *conclavev1.SignedDrillReport) ([]byte, error) {
	text, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(r)
	var b bytes.Buffer
	if err == nil {
		err = json.Indent(&b, append(text, '\n'), "", "  ")
	}
	return b.Bytes(), err
}

// HTML writes a report as one page, which has the signed report in it.
func HTML(r *conclavev1.SignedDrillReport) ([]byte, error) {
	signed, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = page().Execute(&b, struct {
		*conclavev1.DrillReport
		Signed, Authority string
	}{r.Report, base64.RawURLEncoding.EncodeToString(signed), fmt.Sprintf("%x", sha256.Sum256(r.Authority))})
	return b.Bytes(), err
}

// Verify checks a file of JSON or HTML offline, by the certificate of the cluster's authority. A
// page has to show what is signed in it.
func Verify(file []byte, authorities client.PEM) (*conclavev1.DrillReport, error) {
	file = bytes.TrimSpace(textfile.Lines(file))
	r, inPage := new(conclavev1.SignedDrillReport), embedded.FindSubmatch(file)
	var err error
	if inPage == nil {
		err = protojson.Unmarshal(file, r)
	} else {
		signed, damaged := base64.RawURLEncoding.AppendDecode(nil, inPage[1])
		err = cmp.Or(damaged, proto.Unmarshal(signed, r))
	}
	if err != nil || r.Report == nil {
		return nil, errors.New("the file is not a JSON or HTML drill report; use the file exactly as the drill wrote it")
	}
	if err := client.VerifyDrillReport(r, textfile.Lines(authorities)); err != nil {
		return nil, err
	}
	if shown, err := HTML(r); inPage != nil && (err != nil || !bytes.Equal(bytes.TrimSpace(textfile.Lines(shown)), file)) {
		return nil, errors.New("the page does not match its signed report: it was modified, or written by another version; verify the JSON file instead")
	}
	return r.Report, nil
}
