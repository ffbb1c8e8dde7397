package snapfile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func packed(t *testing.T, text []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	p := NewPacker(&out)
	if _, err := p.Write(text); err != nil {
		t.Fatal(err)
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func unpackAll(b []byte) ([]byte, error) {
	r, err := unpack(bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func TestPackedArchives(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 1, partSize, 2*partSize + 17} {
		text := bytes.Repeat([]byte("x"), size)
		if got, err := unpackAll(packed(t, text)); err != nil || !bytes.Equal(got, text) {
			t.Errorf("%d bytes come back as %d, %v", size, len(got), err)
		}
	}
}

// A file of 1 MB filled 1 GB of the leader's memory before its sum was known to be wrong.
func TestPackedArchivesDoNotSwell(t *testing.T) {
	t.Parallel()
	small := packed(t, make([]byte, 4*swelling))
	if got, err := unpackAll(small); !fault.Is(err, fault.Invalid) || len(got) > 2*swelling {
		t.Errorf("%d bytes become %d, %v", len(small), len(got), err)
	}
}

func TestForeignTarsAreRefused(t *testing.T) {
	t.Parallel()
	make := func(change func(h *tar.Header), sum string) []byte {
		var out bytes.Buffer
		z := gzip.NewWriter(&out)
		w := tar.NewWriter(z)
		h := &tar.Header{Typeflag: tar.TypeReg, Name: "conclave/00000001", Size: 4}
		change(h)
		_ = w.WriteHeader(h)
		_, _ = w.Write([]byte("text"))
		if sum != "" {
			_ = w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: sumName, Size: int64(len(sum))})
			_, _ = w.Write([]byte(sum))
		}
		_, _ = w.Close(), z.Close()
		return out.Bytes()
	}
	same := func(*tar.Header) {}
	whole := packed(t, []byte("text"))
	for name, test := range map[string]struct {
		file []byte
		want string
	}{
		"a path that leaves the folder": {make(func(h *tar.Header) { h.Name = "../conclave/00000001" }, "x"), "contains the unexpected file"},
		"another name":                  {make(func(h *tar.Header) { h.Name = "state.bin" }, "x"), "contains the unexpected file"},
		"parts in another order":        {make(func(h *tar.Header) { h.Name = "conclave/00000002" }, "x"), "contains the unexpected file"},
		"a link":                        {make(func(h *tar.Header) { h.Typeflag, h.Linkname, h.Size = tar.TypeSymlink, "/etc/passwd", 0 }, "x"), "contains the unexpected file"},
		"larger than declared":          {make(func(h *tar.Header) { h.Size = 1 << 40 }, ""), "a part has the invalid size"},
		"another sum":                   {make(same, strings.Repeat("0", 64)), "altered"},
		"without its last file":         {make(same, ""), "is missing"},
		"cut short":                     {whole[:len(whole)/2], "truncated"},
	} {
		if _, err := unpackAll(test.file); err == nil || !strings.Contains(err.Error(), test.want) || !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
