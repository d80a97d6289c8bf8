// Package archtest tests the structure of the module: layers, groups and forbidden imports (rules.go), table
// ownership (tables_test.go), the modules that users download (weight_test.go), documentation of exported names,
// deprecations, examples and unwanted text.
package archtest
