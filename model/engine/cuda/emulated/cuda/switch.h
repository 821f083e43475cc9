// switch_stack pushes the caller's registers, stores its stack pointer in *save, and resumes the
// stack `load`. It jumps instead of returning, to avoid return address mispredictions.
#pragma once

extern "C" void emulated_switch_stack(void **save, void *load);

#if defined(__x86_64__)
asm(R"(
.text
.globl emulated_switch_stack
.hidden emulated_switch_stack
.type emulated_switch_stack,@function
emulated_switch_stack:
	pushq %rbp
	pushq %rbx
	pushq %r12
	pushq %r13
	pushq %r14
	pushq %r15
	movq %rsp, (%rdi)
	movq %rsi, %rsp
	popq %r15
	popq %r14
	popq %r13
	popq %r12
	popq %rbx
	popq %rbp
	popq %rcx
	jmp *%rcx
)");
// A saved frame has saved_words words, with the resume address at return_word. On function entry,
// the stack is `entered` words off 16-byte alignment.
constexpr int saved_words = 7, return_word = 6, entered = 1;
#elif defined(__aarch64__)
asm(R"(
.text
.globl emulated_switch_stack
.hidden emulated_switch_stack
.type emulated_switch_stack,%function
emulated_switch_stack:
	sub sp, sp, #160
	stp x19, x20, [sp]
	stp x21, x22, [sp, #16]
	stp x23, x24, [sp, #32]
	stp x25, x26, [sp, #48]
	stp x27, x28, [sp, #64]
	stp x29, x30, [sp, #80]
	stp d8, d9, [sp, #96]
	stp d10, d11, [sp, #112]
	stp d12, d13, [sp, #128]
	stp d14, d15, [sp, #144]
	mov x9, sp
	str x9, [x0]
	mov sp, x1
	ldp x19, x20, [sp]
	ldp x21, x22, [sp, #16]
	ldp x23, x24, [sp, #32]
	ldp x25, x26, [sp, #48]
	ldp x27, x28, [sp, #64]
	ldp x29, x30, [sp, #80]
	ldp d8, d9, [sp, #96]
	ldp d10, d11, [sp, #112]
	ldp d12, d13, [sp, #128]
	ldp d14, d15, [sp, #144]
	add sp, sp, #160
	br x30
)");
constexpr int saved_words = 20, return_word = 11, entered = 0;
#else
#error "the emulated GPU runs on amd64 and arm64"
#endif

// new_stack initializes the stack below top so that the first switch to it calls entry.
static inline void *new_stack(char *top, void (*entry)()) {
	void **sp = (void **)((uintptr_t)top & ~(uintptr_t)15) - entered - saved_words;
	for (int i = 0; i < saved_words; i++) sp[i] = nullptr;
	sp[return_word] = (void *)entry;
	return sp;
}
