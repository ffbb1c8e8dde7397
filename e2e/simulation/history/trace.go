package main

import (
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"strconv"
	"time"
)

// trace hashes each message, disk operation and line of the history, with its time.
type trace struct {
	hash hash.Hash
	out  io.Writer
	line []byte
}

// newTrace also writes the events to a file, if one is named. It shows where two runs part.
func newTrace(file string) *trace {
	t := &trace{hash: sha256.New()}
	t.out = t.hash
	if file != "" {
		t.out = io.MultiWriter(t.hash, mustHave(os.Create(file)))
	}
	return t
}

func (t *trace) add(kind, subject string, data []byte) {
	t.line = strconv.AppendInt(t.line[:0], int64(time.Since(start)), 10)
	t.line = append(t.line, " "+kind+" "+subject+" "...)
	t.line = strconv.AppendUint(t.line, uint64(crc32.ChecksumIEEE(data)), 16)
	t.line = append(t.line, '\n')
	mustHave(t.out.Write(t.line))
}

func (t *trace) String() string { return hex.EncodeToString(t.hash.Sum(nil)[:8]) }
