package schema_test

import (
	"flag"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

var update = flag.Bool("update", false, "rewrite eventstore/postgres/schema from the migrations")

const (
	migrationsDir = "../../../eventstore/postgres/migrations"
	schemaDir     = "../../../eventstore/postgres/schema"
	updateCommand = `make test ARGS="./internal/store/schema -update"`
)

// readFiles returns the text of the SQL files in and below dir, by their paths.
func readFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	tree := os.DirFS(dir)
	err := fs.WalkDir(tree, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".sql" {
			return err
		}
		text, err := fs.ReadFile(tree, path)
		files[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "functions"), 0o755); err != nil {
		t.Fatal(err)
	}
	for path, text := range files {
		if err := os.WriteFile(filepath.Join(dir, path), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// firstDifference returns the first line in which two texts differ, from each of them.
func firstDifference(a, b string) (string, string) {
	for {
		lineA, restA, _ := strings.Cut(a, "\n")
		lineB, restB, _ := strings.Cut(b, "\n")
		if lineA != lineB || restA == "" && restB == "" {
			return lineA, lineB
		}
		a = restA
		b = restB
	}
}

func TestSchemaFilesAreCurrent(t *testing.T) {
	t.Parallel()
	r := renderer{t: t, pool: pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: store}))}
	migrations := readFiles(t, migrationsDir)
	for _, name := range slices.Sorted(maps.Keys(migrations)) {
		r.history += "\n" + migrations[name]
	}
	r.definitions = definitions(r.history)
	want := r.files()
	if *update {
		writeFiles(t, schemaDir, want)
	}
	have := readFiles(t, schemaDir)
	for path := range have {
		if want[path] == "" {
			t.Errorf("schema/%s describes nothing that is installed: run %s", path, updateCommand)
		}
	}
	for path, text := range want {
		if have[path] != text {
			inFile, installed := firstDifference(have[path], text)
			t.Errorf("schema/%s is missing or outdated: run %s\n     file: %s\ninstalled: %s", path, updateCommand, inFile, installed)
		}
	}

	// A migration that consists of the function files and the views must change nothing.
	views := query[named](r, viewsSQL)
	var script []string
	for _, view := range views {
		script = append(script, r.view(view.Name))
	}
	for path, text := range want {
		if filepath.Dir(path) == "functions" {
			script = append(script, text)
		}
	}
	if _, err := r.pool.Exec(t.Context(), pgsql.Expand(strings.ReplaceAll(strings.Join(script, ""), "{tag}", storeTag()), store)); err != nil {
		t.Fatalf("the files do not run as a migration: %v", err)
	}
	if !maps.Equal(r.files(), want) || !slices.Equal(query[named](r, viewsSQL), views) {
		t.Error("running the files as a migration changes a function or a view")
	}
	for path, text := range want {
		if strings.Contains(text, store) {
			t.Errorf("schema/%s has the name of the schema without quotes: use {schema} in the migration", path)
		}
	}
}

var (
	sqlComment = regexp.MustCompile(`--.*`)
	// functionText matches the ways in which SQL can read the text of an installed function.
	functionText = regexp.MustCompile(`(?i)\b(pg_get_functiondef|pg_get_function_sqlbody|prosrc|routine_definition)\b`)
)

func readsFunctionText(migration string) bool {
	return functionText.MatchString(sqlComment.ReplaceAllString(migration, ""))
}

// A reviewer must see the whole text that a migration installs, so no migration may compute it from the installed one.
func TestMigrationsReplaceFunctionsWhole(t *testing.T) {
	t.Parallel()
	const released = "031_tenant_deletion.sql" // it patches two functions, and cannot be edited
	for name, text := range readFiles(t, migrationsDir) {
		switch reads := readsFunctionText(text); {
		case name == released && !reads:
			t.Errorf("the test does not notice that %s patches functions", name)
		case name != released && reads:
			t.Errorf("%s reads the text of a function: copy its file from schema/functions into the migration, and edit the copy", name)
		}
	}
}
