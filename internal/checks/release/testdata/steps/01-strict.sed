# Changelog: Delete the field from your `Config`
/^\s*cfg\.Strict = true$/d
s/\bStrict: true(, )?//
