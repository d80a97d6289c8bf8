# Changelog: Delete `ConfineReads` from your `Config`
s/\bConfineReads: true(, )?//
