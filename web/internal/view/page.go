// Package view has the components that console pages are made of, with their templates, stylesheet
// and scripts. Components take only plain strings, so a page cannot emit markup of its own.
package view

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"
)

// Page is the content of a page.
type Page struct {
	Title, Lead string
	// Path shows the title in monospace.
	Path bool
	// Production marks the page of such an environment.
	Production      bool
	Crumbs, Tabs    []Link
	Badges, Actions Cell
	Blocks          []Block
	// Poll is a URL whose page replaces this one after a moment. With Follow, the rows are kept.
	Poll   string
	Follow bool
}

// Add appends blocks, and returns the page.
func (p *Page) Add(blocks ...Block) *Page {
	p.Blocks = append(p.Blocks, blocks...)
	return p
}

// Link is an entry of a navigation.
type Link struct {
	Text, Href, Icon    string
	Current, Production bool
}

// Frame is a page with what surrounds it. Without Sections it has no navigation.
type Frame struct {
	*Page
	// Base is the URL that links are relative to, and Self that of the page.
	Base, Self        string
	Caller, Namespace string
	Sections          []Link
	// Search is the page that replaces the palette in a browser without scripts.
	Search string
	// Flash confirms the previous action, and Warnings are the server's.
	Flash    string
	Warnings []string
	// Forward is a URL to which the browser continues immediately.
	Forward string
}

// Block is a component that takes the full width. A nil Block renders nothing.
type Block interface{ template() string }

//go:embed templates static
var files embed.FS

// templates are parsed at first use, so that other commands start no slower.
var templates = sync.OnceValue(func() *template.Template {
	t := template.New("")
	render := func(b Block) (template.HTML, error) {
		if b == nil {
			return "", nil
		}
		var out strings.Builder
		err := t.ExecuteTemplate(&out, b.template(), b)
		return template.HTML(out.String()), err
	}
	return template.Must(t.Funcs(template.FuncMap{"render": render, "asset": assetURL}).ParseFS(files, "templates/*"))
})

// Render writes the HTML document.
func (f *Frame) Render(w io.Writer) error { return templates().ExecuteTemplate(w, "frame", f) }

// AssetPath is the prefix of the URLs that ServeAsset serves.
const AssetPath = "/ui/static/"

// assetDirectory changes with the assets, so that browsers can cache them.
var assetDirectory = sync.OnceValue(func() string {
	sum := sha256.New()
	entries, _ := files.ReadDir("static")
	for _, e := range entries {
		content, _ := files.ReadFile("static/" + e.Name())
		sum.Write(content)
	}
	return fmt.Sprintf("%s%x/", AssetPath, sum.Sum(nil)[:6])
})

func assetURL(name string) string { return assetDirectory() + name }

// The system's table of media types can be wrong, and browsers then reject a module.
var mediaTypes = map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}

// ServeAsset serves a stylesheet, script or image.
func ServeAsset(w http.ResponseWriter, r *http.Request) {
	directory, name := path.Split(r.URL.Path)
	content, err := files.ReadFile("static/" + name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	if directory == assetDirectory() { // during an upgrade, the page can be another version's
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	w.Header().Set("Content-Type", mediaTypes[path.Ext(name)])
	_, _ = w.Write(content)
}
