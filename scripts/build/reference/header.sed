# Turns the comment at the top of fencelock.h into the file's description. Without one, Doxygen ignores the file.
1s|^// |// @file\n/// |
/^\/\/ Generated from/d
1,/^$/ {
    s|^// Conventions$|// # Conventions|
    s,^// (Times|Callbacks|[A-Z][a-z]+\.) ,// - **\1** ,
    s|^//|///|
}
# Doxygen links a name only outside of backquotes.
s/`((fencelock|FENCELOCK)_[A-Za-z0-9_]+)`/::\1/g
