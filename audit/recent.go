package audit

import (
	"bytes"
	"io"
)

// Recent gives the last records of the log to a function, in their order: so many bytes of the
// newest file, or of the two newest if that has just begun. What is damaged is passed over, as
// Verify is there to find it.
func (l *Log) Recent(most int64, each func(*Record)) error {
	files, err := segments(l.dir)
	if err != nil {
		return err
	}
	var parts [][]byte
	for i := len(files) - 1; i >= max(len(files)-2, 0) && most > 0; i-- {
		part, err := tail(files[i], most)
		if err != nil {
			return err
		}
		parts, most = append(parts, part), most-int64(len(part))
	}
	for i := len(parts) - 1; i >= 0; i-- {
		for line := range bytes.Lines(parts[i]) {
			if r, err := Parse(line); err == nil {
				each(r)
			}
		}
	}
	return nil
}

// tail reads the end of a file.
func tail(path string, most int64) ([]byte, error) {
	c, err := openContent(path)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	part := make([]byte, min(c.size, most))
	n, err := c.ReadAt(part, c.size-int64(len(part)))
	if err == io.EOF {
		err = nil
	}
	return part[:n], err
}
