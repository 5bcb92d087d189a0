// A Windows program that a test on Linux controls. `actor.exe NAME [ARGUMENTS]` connects to the
// port in ACTOR_PORT, executes each line, and responds. It exits when the connection closes, and an
// open connection shows the test that it is still running.
#include <winsock2.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <windows.h>

static SOCKET test;
static PROCESS_INFORMATION child;

static void respond(const char *what, unsigned long number) {
  char line[200];
  send(test, line, snprintf(line, sizeof line, "%s %lu\n", what, number), 0);
}

static void respond_text(const wchar_t *text) {
  static char line[30000];
  int length =
      WideCharToMultiByte(CP_UTF8, 0, text ? text : L"", -1, line, sizeof line, NULL, NULL);
  line[length - 1] = '\n';
  send(test, line, length, 0);
}

static BOOL WINAPI on_console_event(DWORD event) {
  respond("heard", event);
  return TRUE;
}

// Delivers a console event by a remote thread, as Windows does. Wine itself can only send Ctrl-C.
static BOOL deliver(DWORD event, DWORD pid) {
  FARPROC routine = GetProcAddress(GetModuleHandleA("kernelbase"), "CtrlRoutine");
  HANDLE process = OpenProcess(PROCESS_ALL_ACCESS, FALSE, pid);
  return routine && CreateRemoteThread(process, NULL, 0, (LPTHREAD_START_ROUTINE)(void *)routine,
                                       (void *)(size_t)event, 0, NULL);
}

static void execute(const char *line) {
  static wchar_t text[30000];
  unsigned long number, pid;
  MultiByteToWideChar(CP_UTF8, 0, strchr(line, ':') ? strchr(line, ':') + 1 : "", -1, text, 30000);
  if (sscanf(line, "exit %lu", &number) == 1) {
    ExitProcess(number);
  } else if (sscanf(line, "start %lu:", &number) == 1) {
    STARTUPINFOW options = {.cb = sizeof options};
    respond("started",
            CreateProcessW(NULL, text, NULL, NULL, FALSE, number, NULL, NULL, &options, &child)
                ? child.dwProcessId
                : 0);
  } else if (!strcmp(line, "wait")) {
    WaitForSingleObject(child.hProcess, INFINITE);
    GetExitCodeProcess(child.hProcess, &number);
    respond("code", number);
  } else if (sscanf(line, "kill %lu", &pid) == 1) {
    respond("killed", TerminateProcess(OpenProcess(PROCESS_TERMINATE, FALSE, pid), 1));
  } else if (sscanf(line, "suspend %lu", &pid) == 1) {
    LONG(WINAPI * suspend)(HANDLE) =
        (void *)GetProcAddress(GetModuleHandleA("ntdll"), "NtSuspendProcess");
    respond("suspended", suspend(OpenProcess(PROCESS_SUSPEND_RESUME, FALSE, pid)) == 0);
  } else if (sscanf(line, "watch %lu", &pid) == 1) {
    respond("handle", (unsigned long)(size_t)OpenProcess(SYNCHRONIZE, FALSE, pid));
  } else if (sscanf(line, "await %lu", &number) == 1) {
    respond("ended", WaitForSingleObject((HANDLE)(size_t)number, INFINITE) == WAIT_OBJECT_0);
  } else if (sscanf(line, "deliver %lu %lu", &number, &pid) == 2) {
    respond("delivered", deliver(number, pid));
  } else if (!strcmp(line, "listen")) {
    respond("listens", SetConsoleCtrlHandler(on_console_event, TRUE));
  } else if (!strcmp(line, "line")) {
    respond_text(GetCommandLineW());
  } else if (!strncmp(line, "variable:", 9)) {
    respond_text(_wgetenv(text));
  } else if (!strncmp(line, "open:", 5)) {
    respond("opened", CreateFileW(text, GENERIC_READ, FILE_SHARE_READ, NULL, OPEN_EXISTING, 0,
                                  NULL) != INVALID_HANDLE_VALUE);
  } else if (!strcmp(line, "parent")) {
    ULONG_PTR facts[6] = {0};
    LONG(WINAPI * query)(HANDLE, int, void *, ULONG, ULONG *) =
        (void *)GetProcAddress(GetModuleHandleA("ntdll"), "NtQueryInformationProcess");
    query(GetCurrentProcess(), 0, facts, sizeof facts, NULL);
    respond("parent", (unsigned long)facts[5]);
  }
}

int main(int count, char **words) {
  static char line[30000];
  WSADATA version;
  WSAStartup(MAKEWORD(2, 2), &version);
  struct sockaddr_in address = {.sin_family = AF_INET,
                                .sin_port = htons(atoi(getenv("ACTOR_PORT")))};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  test = socket(AF_INET, SOCK_STREAM, 0);
  if (count < 2 || connect(test, (struct sockaddr *)&address, sizeof address))
    return 1;
  respond(words[1], GetCurrentProcessId());
  for (size_t length = 0; length < sizeof line && recv(test, line + length, 1, 0) == 1;) {
    if (line[length++] != '\n')
      continue;
    line[length - 1] = 0;
    execute(line);
    length = 0;
  }
  return 1;
}
