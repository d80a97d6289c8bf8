// Package archtest tests the structure of the module: imports (rules.go), table ownership (tables_test.go), the modules
// that users download (weight_test.go), package size, documentation of exported names and unwanted text. Every package
// needs an import rule, and every table needs an owner.
package archtest
