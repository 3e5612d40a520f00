// Rust's standard library gets random bytes from ProcessPrng, which Windows 10 has and Wine 8.0 lacks. Only the test uses this file.

#include <windows.h>

#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T length) {
    return RtlGenRandom(data, length);
}
