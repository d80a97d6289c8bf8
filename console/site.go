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

var loadSite = sync.OnceValues(func() (*site, error) {
	s := &site{templates: map[string]*template.Template{}, assets: map[string]asset{}}
	if err := s.loadAssets(); err != nil {
		return nil, err
	}
	return s, s.loadTemplates()
})

// loadTemplates combines each page's template with the shared ones, whose names start with an underscore.
func (s *site) loadTemplates() error {
	shared, err := template.New("_layout.html").Funcs(templateFuncs).ParseFS(embedded, "templates/_*.html")
	if err != nil {
		return err
	}
	return eachFile("templates/[^_]*.html", func(name string, text []byte) error {
		t, err := shared.Clone()
		if err != nil {
			return err
		}
		s.templates[strings.TrimSuffix(name, ".html")] = t
		_, err = t.New("content").Parse(string(text))
		return err
	})
}

// loadAssets joins the files of each type, in the order of their names, into console.css, console.js and console.svg.
func (s *site) loadAssets() error {
	types := map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}
	hash := sha256.New()
	err := eachFile("assets/*", func(name string, text []byte) error {
		ext := path.Ext(name)
		s.assets["console"+ext] = asset{types[ext], append(s.assets["console"+ext].content, text...)}
		_, err := hash.Write(text)
		return err
	})
	s.version = fmt.Sprintf("%.6x", hash.Sum(nil))
	return err
}

func eachFile(pattern string, visit func(name string, text []byte) error) error {
	names, err := fs.Glob(embedded, pattern)
	if err != nil {
		return err
	}
	for _, name := range names {
		text, err := embedded.ReadFile(name)
		if err == nil {
			err = visit(path.Base(name), text)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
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
