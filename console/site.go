package console

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
)

//go:embed assets templates/*
var embedded embed.FS

// site holds the parsed templates and the static files. It is immutable.
type site struct {
	templates map[string]*template.Template
	assets    map[string]asset
	version   string // a hash of the assets
}

// loadSite panics if a template is invalid. The templates are embedded, so any test of this package would find that.
var loadSite = sync.OnceValue(func() *site {
	s := &site{templates: map[string]*template.Template{}, assets: map[string]asset{}}
	s.loadAssets()
	s.loadTemplates()
	return s
})

// loadTemplates combines each page's template with the shared ones, whose names start with an underscore.
func (s *site) loadTemplates() {
	shared := template.Must(template.New("_layout.html").Funcs(templateFuncs).ParseFS(embedded, "templates/_*.html"))
	eachFile("templates/[^_]*.html", func(name string, text []byte) {
		t := template.Must(shared.Clone())
		template.Must(t.New("content").Parse(string(text)))
		s.templates[strings.TrimSuffix(name, ".html")] = t
	})
}

// loadAssets joins the files of each type, in the order of their names, into console.css, console.js and console.svg.
func (s *site) loadAssets() {
	types := map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}
	hash := sha256.New()
	eachFile("assets/*", func(name string, text []byte) {
		ext := path.Ext(name)
		s.assets["console"+ext] = asset{types[ext], append(s.assets["console"+ext].content, text...)}
		hash.Write(text)
	})
	s.version = fmt.Sprintf("%.6x", hash.Sum(nil))
}

func eachFile(pattern string, visit func(name string, text []byte)) {
	names, _ := fs.Glob(embedded, pattern) // fails only for a malformed pattern
	for _, name := range names {
		text, _ := embedded.ReadFile(name) // an embedded file is always readable
		visit(path.Base(name), text)
	}
}

type asset struct {
	contentType string
	content     []byte
}

// serve writes the asset. Only the current version may be cached, because during a deployment the page may come from
// another release.
func (a asset) serve(w http.ResponseWriter, current bool) {
	h := w.Header()
	h.Set("Content-Type", a.contentType)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	if current {
		h.Set("Cache-Control", "max-age=31536000, immutable")
	}
	_, _ = w.Write(a.content) // fails only if the client has left
}
