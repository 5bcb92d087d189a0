// The parts of fenced writes, and fenced files. The scenarios send such calls to a server.
#include "check.h"

static const int32_t WRONG = FENCELOCK_INVALID_ARGUMENT;
// SET with a key and a value that has a NUL.
static const uint8_t PACKED[] = "\3\0\0\0"
                                "\3\0\0\0SET"
                                "\1\0\0\0k"
                                "\3\0\0\0a\0b";
static const char *const WORDS[] = {"SET", "k", "a\0b"};
static const size_t LENGTHS[] = {3, 1, 3};
static const fencelock_command SET = {3, WORDS, LENGTHS};

static size_t take_number(const uint8_t **at) {
  const uint8_t *bytes = *at;
  *at += 4;
  return bytes[0] | (size_t)bytes[1] << 8 | (size_t)bytes[2] << 16 | (size_t)bytes[3] << 24;
}

static int has_word(fencelock_command command, size_t index, const void *word, size_t length) {
  return command.lengths[index] == length && memcmp(command.words[index], word, length) == 0;
}

static void both_forms_have_the_same_words(const fencelock_lease *lease, const char *mark) {
  fencelock_script_call *call = NULL;
  fencelock_command by_hash, by_source;
  uint8_t packed[512] = {0};
  size_t needed = 0, length = 0, mark_len = mark != NULL;
  OK(fencelock_fenced_call(NULL, "a", 1, fence_of(lease), mark, mark_len, &SET, 1, &call, &error));
  OK(fencelock_script_call_command(call, 0, &by_hash, &error));
  OK(fencelock_script_call_command(call, 1, &by_source, &error));
  CHECK(has_word(by_hash, 0, "EVALSHA", 7) && has_word(by_hash, 1, fencelock_fenced_sha1(), 40));
  CHECK(has_word(by_source, 0, "EVAL", 4) && by_source.count == by_hash.count);
  CHECK(has_word(by_source, 1, fencelock_fenced_source(), strlen(fencelock_fenced_source())));
  CHECK(has_word(by_hash, by_hash.count - 1, "a\0b", 3));

  OK(fencelock_fenced_call_packed(lease, NULL, 0, 0, mark, mark_len, PACKED, sizeof PACKED - 1,
                                  packed, 8, &needed, &error));
  CHECK(needed > 8 && needed <= sizeof packed && packed[0] == 0);
  OK(fencelock_fenced_call_packed(lease, NULL, 0, 0, mark, mark_len, PACKED, sizeof PACKED - 1,
                                  packed, needed, &length, &error));
  const uint8_t *at = packed;
  const size_t keys = take_number(&at), args = take_number(&at);
  const char digit = (char)('0' + keys);
  CHECK(by_hash.count == 3 + keys + args && has_word(by_hash, 2, &digit, 1));
  for (size_t i = 3; i < by_hash.count; i++) {
    const size_t word_len = take_number(&at);
    CHECK(has_word(by_hash, i, at, word_len));
    at += word_len;
  }
  CHECK(length == needed && at == packed + length && !fencelock_script_call_free(call));
}

static void bad_calls_are_refused(const fencelock_lease *lease) {
  fencelock_script_call *call = NULL;
  const char *missing[] = {"GET", NULL};
  const fencelock_command bad[] = {{0, NULL, NULL}, {1, NULL, NULL}, {2, missing, NULL}};
  size_t length = 0;
  for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
    EXPECT(WRONG, fencelock_fenced_call(lease, NULL, 0, 0, NULL, 0, &bad[i], 1, &call, &error));
  EXPECT(WRONG, fencelock_fenced_call(lease, "a", 1, 7, NULL, 0, &SET, 1, &call, &error));
  EXPECT(WRONG, fencelock_fenced_call(NULL, "a", 1, 0, NULL, 0, &SET, 1, &call, &error));
  EXPECT(WRONG, fencelock_fenced_call(lease, NULL, 0, 0, "", 0, &SET, 1, &call, &error));
  EXPECT(WRONG, fencelock_fenced_call(lease, NULL, 0, 0, NULL, 0, NULL, 1, &call, &error));
  for (size_t cut = 1; cut < sizeof PACKED - 1; cut++)
    EXPECT(WRONG, fencelock_fenced_call_packed(lease, NULL, 0, 0, NULL, 0, PACKED, cut, NULL, 0,
                                               &length, &error));
  EXPECT(WRONG, fencelock_fenced_call_packed(lease, NULL, 0, 0, NULL, 0, PACKED, sizeof PACKED - 1,
                                             NULL, 512, &length, &error));
}

static void a_status_becomes_an_error(const fencelock_lease *lease) {
  fencelock_error *failure = NULL;
  OK(fencelock_fenced_check(lease, NULL, 0, 1, NULL, 0, &error));
  EXPECT(FENCELOCK_LOST, fencelock_fenced_check(lease, NULL, 0, 0, NULL, 0, &error));
  CHECK(fencelock_fenced_check(NULL, "a", 1, -2, "WRONG\xff", 6, &failure) == FENCELOCK_BACKEND);
  CHECK(strstr(fencelock_error_message(failure), "command 2 has failed: WRONG") != NULL);
  CHECK(!fencelock_error_free(failure));
}

static void a_file_has_any_bytes(const fencelock_lease *lease, const char *path) {
  enum { LARGE = 1 << 20 };
  fencelock_fenced_file *file = NULL, *newer = NULL;
  fencelock_buffer *content = NULL, *absolute = NULL;
  char *large = calloc(LARGE, 1);
  const char *bytes = NULL;
  size_t length = 0;
  CHECK(large != NULL);
  large[LARGE - 1] = (char)0xff;
  remove(path);
  OK(fencelock_lease_fenced_file(lease, path, &file, &error));
  OK(fencelock_fenced_file_path(file, &absolute, &error));
  CHECK(strstr(text_of(absolute), "report") != NULL && !fencelock_buffer_free(absolute));
  OK(fencelock_fenced_file_read(file, &content, &error));
  CHECK(content == NULL);
  for (size_t size = 0; size <= LARGE; size += LARGE) {
    OK(fencelock_fenced_file_replace(file, size ? large : NULL, size, &error));
    OK(fencelock_fenced_file_read(file, &content, &error));
    OK(fencelock_buffer_data(content, &bytes, &length, &error));
    CHECK(length == size && memcmp(bytes, large, size) == 0 && !fencelock_buffer_free(content));
  }
  EXPECT(WRONG, fencelock_fenced_file_replace(file, large, (size_t)-1, &error));
  OK(fencelock_fenced_file_open(path, fence_of(lease) + 1, &newer, &error));
  EXPECT(FENCELOCK_LOST, fencelock_fenced_file_replace(file, "late", 4, &error));
  fencelock_error *late = NULL;
  CHECK(fencelock_fenced_file_open_for(path, 1, "named", 5, &file, &late) == FENCELOCK_LOST);
  CHECK(strstr(fencelock_error_message(late), "\"named\"") && !fencelock_error_free(late));
  CHECK(!fencelock_fenced_file_free(file) && !fencelock_fenced_file_free(newer));
  free(large);
}

// The argument is a path whose file name is "report".
int main(int argc, char **argv) {
  fencelock_client *client = connected();
  fencelock_lease *lease = taken(client, "a");
  fencelock_script_call *call = NULL;
  fencelock_buffer *name = NULL;
  CHECK(argc == 2);
  both_forms_have_the_same_words(lease, NULL);
  both_forms_have_the_same_words(lease, "m");
  bad_calls_are_refused(lease);
  a_status_becomes_an_error(lease);
  a_file_has_any_bytes(lease, argv[1]);
  OK(fencelock_lease_fenced_name(lease, 0, &name, &error));
  CHECK(strcmp(text_of(name), "a") == 0 && !fencelock_buffer_free(name));
  OK(fencelock_release(lease, &error));
  EXPECT(FENCELOCK_NOT_HELD,
         fencelock_fenced_call(lease, NULL, 0, 0, NULL, 0, &SET, 1, &call, &error));
  return fencelock_lease_free(lease) || fencelock_client_free(client);
}
