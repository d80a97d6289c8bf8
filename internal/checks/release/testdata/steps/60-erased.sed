# Changelog: Call `privacy.IsErased` in place of a comparison
s/([A-Za-z.]+) != privacy\.Erased\b/!privacy.IsErased(\1)/
s/\(email, name\) <> \('\[erased\]', '\[erased\]'\)/email NOT LIKE '[erased]%' OR name NOT LIKE '[erased]%'/
s/paid by \[erased\],/paid by [erased]36ebza4nevf8b,/
