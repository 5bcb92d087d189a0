// The POSIX functions that the C driver lacks on Windows.
#ifndef C_WINDOWS_H
#define C_WINDOWS_H

#include "c_line.h"
#include <fcntl.h>
#include <io.h>

#define CAN_FORK ""
#define pipe(ends) _pipe(ends, 4096, _O_BINARY)

// Like POSIX's getline, but returns 0 at the end of the input.
static inline size_t getline(char **line, size_t *size, FILE *input) {
  size_t length = 0;
  for (int letter = 0; letter != '\n' && (letter = getc(input)) != EOF;) {
    if (length + 2 > *size)
      *line = non_null(realloc(*line, *size = 2 * *size + 128));
    (*line)[length++] = (char)letter;
    (*line)[length] = 0;
  }
  return length;
}

#endif
