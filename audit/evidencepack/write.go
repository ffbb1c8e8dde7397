package evidencepack

import (
	"archive/zip"
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/audit"
)

const (
	manifestFile  = "manifest.json"
	signatureFile = "manifest.sig"
	packFormat    = "conclave-evidence/1"

	// The comment of the ZIP file ends with a signature of all bytes before that signature. The
	// manifest cannot cover the headers of the ZIP file.
	commentPrefix = "Conclave evidence pack, signature "
	trailerSize   = 2 * ed25519.SignatureSize
)

// Manifest is the signed table of contents.
type Manifest struct {
	Format string `json:"format"`
	Header
	Items []Summary `json:"items"`
	Files []File    `json:"files"`
}

// Summary is the result of an item at the end of the period, and its number of days by result.
type Summary struct {
	Item       string            `json:"item"`
	Result     string            `json:"result"`
	Violations uint32            `json:"violations"`
	Daily      map[string]uint32 `json:"daily"`
}

// Summary returns the item's line in the manifest.
func (it *Item) Summary() Summary {
	s := Summary{it.Name, it.Result, it.Unmet(), map[string]uint32{}}
	for _, d := range it.Days {
		s.Daily[d.Result]++
	}
	return s
}

// File is an entry of the manifest.
type File struct {
	Name   string `json:"name"`
	SHA256 string `json:"sha256"`
}

// Signer signs a document with the cluster's key.
type Signer func(document []byte) (*audit.DocumentSignature, error)

// Digest returns a SHA-256 hash in hexadecimal.
func Digest(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// Archive returns the pack as a signed ZIP file, and the digest of its manifest.
func (p *Pack) Archive(sign Signer) (archive []byte, manifestDigest string, err error) {
	var out bytes.Buffer
	w := &writer{zip: zip.NewWriter(&out), modified: p.Created}
	p.addFiles(w)
	m := Manifest{Format: packFormat, Header: p.Header, Files: w.files}
	for _, it := range p.Items {
		m.Items = append(m.Items, it.Summary())
	}
	manifest := canonical(m)
	signature, err := sign(manifest)
	if err != nil {
		return nil, "", err
	}
	w.addBytes(manifestFile, manifest)
	w.addBytes(signatureFile, canonical(signature))
	if err := w.close(); err != nil {
		return nil, "", err
	}
	body := out.Bytes()[:out.Len()-trailerSize]
	outer, err := sign(containerDocument(body))
	if err != nil {
		return nil, "", err
	}
	if outer.Key != signature.Key {
		return p.Archive(sign) // a rekey has replaced the key meanwhile
	}
	return hex.AppendEncode(body, outer.Ed25519), Digest(manifest), nil
}

func containerDocument(body []byte) []byte { return []byte("conclave-evidence-zip/1\n" + Digest(body)) }

// canonical is the only accepted encoding of a signature or sign-off, so that no byte can change.
func canonical(v any) []byte {
	text, _ := json.MarshalIndent(v, "", "  ") // strings, numbers and valid times
	return append(text, '\n')
}

func (p *Pack) addFiles(w *writer) {
	w.add("report.html", p.writeReport)
	for _, it := range append(slices.Clone(p.Items), p.Changes) {
		w.add("items/"+it.Name+".json", it.writeJSON)
		w.add("items/"+it.Name+".csv", it.resultTable().writeCSV)
		for _, t := range it.Tables {
			w.add(it.fileOf(t), t.writeCSV)
		}
	}
	w.add("days.csv", p.daysTable().writeCSV)
	w.add("thresholds.csv", p.Thresholds.writeCSV)
	if len(p.Policy) > 0 {
		w.add("key-management-policy.html", p.writePolicy)
	}
	if len(p.Keys) > 0 {
		w.add("cbom.cdx.json", p.writeCBOM)
	}
	for _, date := range slices.Sorted(maps.Keys(p.Earlier)) {
		w.addBytes("checkpoints/"+date+".txt", []byte(p.Earlier[date]))
	}
	w.addBytes("checkpoints/end.txt", []byte(p.Checkpoint))
}

func (it *Item) fileOf(t *Table) string { return "items/" + it.Name + "/" + t.Name + ".csv" }

// writer adds files to a ZIP file, and keeps their digests and the first error.
type writer struct {
	zip      *zip.Writer
	modified time.Time
	files    []File
	err      error
}

func (w *writer) add(name string, write func(io.Writer) error) {
	if w.err != nil {
		return
	}
	var file io.Writer
	if file, w.err = w.zip.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: w.modified}); w.err != nil {
		return
	}
	hash := sha256.New()
	w.err = write(io.MultiWriter(file, hash))
	w.files = append(w.files, File{name, hex.EncodeToString(hash.Sum(nil))})
}

func (w *writer) addBytes(name string, content []byte) {
	w.add(name, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

func (w *writer) close() error {
	if w.err != nil {
		return w.err
	}
	if err := w.zip.SetComment(commentPrefix + strings.Repeat("0", trailerSize)); err != nil {
		return err
	}
	return w.zip.Close()
}
