package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

const (
	// flashCookie carries an action's result to the next page, which another process may serve. It has no Path, so the
	// browser scopes it to the console's prefix.
	flashCookie   = "daybook_result"
	maxFlashBytes = 1000
	// refreshHeader marks the requests of console.js.
	refreshHeader = "Daybook-Refresh"
)

type pageFunc func(context.Context, *request) (page, error)

// page is a response: a template with its data, or a redirect.
type page struct {
	Template               string
	Title, Subtitle, Badge string
	Actions                []button // shown to operators
	Data                   any
	Static                 bool // turns self-refresh off
	Redirect               string

	status int    // default 200
	flash  string // shown after the redirect
}

// button links to an action. Style is "", "primary" or "danger".
type button struct{ Label, URL, Style string }

// frame is the data passed to every page template.
type frame struct {
	page
	User                  User
	Operator              bool
	Route                 string
	Section               section
	Sections              []section
	Search, Flash, Notice string
	Database, Schema      string
	Development           bool
	Shard, Tenant         string
	HasTenants            bool
	AllShards, Nested     bool // the page covers all shards, or is below that page
	AssetVersion          string
}

func (c *Console) render(w http.ResponseWriter, r *request, p page) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	if p.Redirect != "" {
		if p.flash != "" {
			setFlash(w, r.http, p.flash, 60)
		}
		redirect(w, p.Redirect)
		return
	}
	f := c.frame(r, p)
	f.Flash = takeFlash(w, r.http)
	var body bytes.Buffer
	if err := c.site.templates[p.Template].Execute(&body, f); err != nil {
		c.logger.Error("console: rendering failed", "page", r.name, "error", err)
		http.Error(w, "The page could not be rendered. See the application's log.", http.StatusInternalServerError)
		return
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(cmp.Or(p.status, http.StatusOK))
	_, _ = w.Write(replaceControls(body.Bytes())) // fails only if the client has left
}

var hiddenInput = regexp.MustCompile(`<input type="hidden"[^>]*>`)

// replaceControls replaces the characters that can hide or reorder text, which HTML escaping leaves alone.
// Hidden fields keep their values, and links are percent-encoded, so both still address the exact ID.
func replaceControls(html []byte) (safe []byte) {
	visible := func(r rune) rune {
		if unicode.IsControl(r) && r != '\t' && r != '\n' && r != '\r' ||
			r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			return unicode.ReplacementChar
		}
		return r
	}
	done := 0
	for _, field := range hiddenInput.FindAllIndex(html, -1) {
		safe = append(safe, bytes.Map(visible, html[done:field[0]])...)
		safe, done = append(safe, html[field[0]:field[1]]...), field[1]
	}
	return append(safe, bytes.Map(visible, html[done:])...)
}

func (c *Console) frame(r *request, p page) frame {
	current := routes[r.name]
	p.Static = p.Static || current.page == nil
	f := frame{
		page: p, User: r.user, Operator: r.user.Role == Operator, Route: r.name, Search: safetext.Clean(r.param("q")),
		Schema: r.schema, AssetVersion: c.site.version, Sections: sections, Notice: r.notice,
		HasTenants: r.hasTenants, AllShards: c.shards != nil, Nested: c.nested,
	}
	if r.hasTenants {
		f.Tenant = r.tenant()
	}
	if f.AllShards {
		f.Section = section{"", "All shards", "database"}
		f.Sections = []section{f.Section, tenantsSection}
		if r.name == tenantsSection.Route {
			f.Section = tenantsSection
		}
		return f
	}
	f.Database, f.Shard = c.db.name, c.db.shard
	f.Development = r.development
	for _, s := range sections {
		if s.Route == current.section {
			f.Section = s
		}
	}
	return f
}

func setFlash(w http.ResponseWriter, r *http.Request, message string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name: flashCookie, Value: url.QueryEscape(safetext.Truncate(message, maxFlashBytes)), MaxAge: maxAge,
		HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode,
	})
}

// takeFlash returns the result of the last action once. A refresh in another tab does not consume it.
func takeFlash(w http.ResponseWriter, r *http.Request) string {
	cookie, err := r.Cookie(flashCookie)
	if err != nil || r.Header.Get(refreshHeader) != "" {
		return ""
	}
	setFlash(w, r, "", -1)
	message, _ := url.QueryUnescape(cookie.Value) // empty if malformed
	return message
}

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
