package otp

import (
	"bytes"
	"encoding/base64"
	"image"
	"image/color"
	"image/png"

	"github.com/boombuler/barcode/qr"

	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxQRSize = 1000
	// quietZone is the margin that scanners need around a QR code, in modules.
	quietZone = 4
)

// QRCode returns a square PNG image in base64.
func QRCode(text string, pixels uint32) (string, error) {
	code, err := qr.Encode(text, qr.M, qr.Unicode)
	if err != nil {
		return "", fault.New(fault.Invalid, "issuer and account_name are too long for a QR code; shorten them or set qr_size=0")
	}
	modules := code.Bounds().Dx()
	if least := modules + 2*quietZone; pixels < uint32(least) || pixels > maxQRSize {
		return "", fault.New(fault.Invalid, "qr_size must be 0, or between %d and %d for this key", least, maxQRSize)
	}
	size := int(pixels)
	scale := size / (modules + 2*quietZone)
	margin := (size - modules*scale) / 2
	picture := image.NewPaletted(image.Rect(0, 0, size, size), color.Palette{color.White, color.Black})
	for y := range modules * scale {
		for x := range modules * scale {
			if gray, _, _, _ := code.At(x/scale, y/scale).RGBA(); gray == 0 {
				picture.SetColorIndex(margin+x, margin+y, 1)
			}
		}
	}
	var b bytes.Buffer
	err = png.Encode(&b, picture)
	return base64.StdEncoding.EncodeToString(b.Bytes()), err
}

// TerminalQRCode draws a QR code with two rows in each line. It sets black on white, because some
// scanners cannot read the inverse.
func TerminalQRCode(text string) (string, error) {
	code, err := qr.Encode(text, qr.L, qr.Unicode)
	if err != nil {
		return "", err
	}
	dark := func(x, y int) int {
		if image.Pt(x, y).In(code.Bounds()) {
			if gray, _, _, _ := code.At(x, y).RGBA(); gray == 0 {
				return 1
			}
		}
		return 0
	}
	var b bytes.Buffer
	end := code.Bounds().Dx() + quietZone
	for y := -quietZone; y < end; y += 2 {
		b.WriteString("\x1b[30;107m")
		for x := -quietZone; x < end; x++ {
			b.WriteString([]string{" ", "▀", "▄", "█"}[dark(x, y)+2*dark(x, y+1)])
		}
		b.WriteString("\x1b[0m\n")
	}
	return b.String(), nil
}
