// libcuda.a, which the linker finds in place of NVIDIA's library. Every function jumps through a
// slot. Package driver opens the real library at run time and fills the slots, so a program needs
// no driver to link and none to start. Until then cuInit succeeds, since gorgonia.org/cu calls it
// before main and ends the process if it fails, and all others return CUDA_ERROR_STUB_LIBRARY.

	.text
succeed:
#if defined(__x86_64__)
	xorl %eax, %eax
	ret
#elif defined(__aarch64__)
	mov w0, #0
	ret
#else
#error "libcuda.a has trampolines for amd64 and arm64 only: build without the tag gpu"
#endif

closed:
#if defined(__x86_64__)
	movl $34, %eax
	ret
#else
	mov w0, #34
	ret
#endif

// function defines a trampoline, its slot in cuda_slots, and its name in cuda_names.
.macro function name, before=closed
	.text
	.balign 16
	.globl \name
	.type \name, %function
\name:
#if defined(__x86_64__)
	jmp *.Lslot_\name(%rip)
#else
	adrp x16, .Lslot_\name
	ldr x16, [x16, :lo12:.Lslot_\name]
	br x16
#endif
	.size \name, .-\name

	.section .data.cuda_slots, "aw", %progbits
.Lslot_\name:
	.quad \before

	.section .rodata.cuda_names, "a", %progbits
	.asciz "\name"
.endm

	.section .data.cuda_slots, "aw", %progbits
	.balign 8
	.globl cuda_slots
cuda_slots:

	.section .rodata.cuda_names, "a", %progbits
	.globl cuda_names
cuda_names:

	function cuInit, succeed

// Functions used by gorgonia.org/cu.
	function cuArray3DCreate_v2
	function cuArray3DGetDescriptor_v2
	function cuArrayCreate_v2
	function cuArrayDestroy
	function cuArrayGetDescriptor_v2
	function cuCtxCreate_v2
	function cuCtxDestroy_v2
	function cuCtxDisablePeerAccess
	function cuCtxEnablePeerAccess
	function cuCtxGetApiVersion
	function cuCtxGetCacheConfig
	function cuCtxGetCurrent
	function cuCtxGetDevice
	function cuCtxGetFlags
	function cuCtxGetLimit
	function cuCtxGetSharedMemConfig
	function cuCtxGetStreamPriorityRange
	function cuCtxPopCurrent_v2
	function cuCtxPushCurrent_v2
	function cuCtxResetPersistingL2Cache
	function cuCtxSetCacheConfig
	function cuCtxSetCurrent
	function cuCtxSetLimit
	function cuCtxSetSharedMemConfig
	function cuCtxSynchronize
	function cuDeviceCanAccessPeer
	function cuDeviceGet
	function cuDeviceGetAttribute
	function cuDeviceGetCount
	function cuDeviceGetName
	function cuDeviceGetP2PAttribute
	function cuDeviceGetUuid
	function cuDevicePrimaryCtxGetState
	function cuDevicePrimaryCtxRelease_v2
	function cuDevicePrimaryCtxReset_v2
	function cuDevicePrimaryCtxRetain
	function cuDevicePrimaryCtxSetFlags_v2
	function cuDeviceTotalMem_v2
	function cuDriverGetVersion
	function cuEventCreate
	function cuEventDestroy_v2
	function cuEventElapsedTime
	function cuEventQuery
	function cuEventRecord
	function cuEventSynchronize
	function cuFuncGetAttribute
	function cuFuncSetCacheConfig
	function cuFuncSetSharedMemConfig
	function cuGraphAddChildGraphNode
	function cuGraphAddDependencies
	function cuGraphAddEmptyNode
	function cuGraphAddHostNode
	function cuGraphAddKernelNode_v2
	function cuGraphAddMemcpyNode
	function cuGraphAddMemsetNode
	function cuGraphClone
	function cuGraphCreate
	function cuGraphDestroy
	function cuGraphDestroyNode
	function cuGraphExecDestroy
	function cuGraphGetEdges
	function cuLaunchKernel
	function cuLinkAddData_v2
	function cuLinkAddFile_v2
	function cuLinkComplete
	function cuLinkCreate_v2
	function cuLinkDestroy
	function cuMemAdvise
	function cuMemAllocManaged
	function cuMemAllocPitch_v2
	function cuMemAlloc_v2
	function cuMemFreeHost
	function cuMemFree_v2
	function cuMemGetAddressRange_v2
	function cuMemGetInfo_v2
	function cuMemPrefetchAsync
	function cuMemcpy
	function cuMemcpy2DAsync_v2
	function cuMemcpy2DUnaligned_v2
	function cuMemcpy2D_v2
	function cuMemcpy3DAsync_v2
	function cuMemcpy3DPeer
	function cuMemcpy3DPeerAsync
	function cuMemcpy3D_v2
	function cuMemcpyAsync
	function cuMemcpyAtoA_v2
	function cuMemcpyAtoD_v2
	function cuMemcpyAtoHAsync_v2
	function cuMemcpyAtoH_v2
	function cuMemcpyDtoA_v2
	function cuMemcpyDtoDAsync_v2
	function cuMemcpyDtoD_v2
	function cuMemcpyDtoHAsync_v2
	function cuMemcpyDtoH_v2
	function cuMemcpyHtoAAsync_v2
	function cuMemcpyHtoA_v2
	function cuMemcpyHtoDAsync_v2
	function cuMemcpyHtoD_v2
	function cuMemcpyPeer
	function cuMemcpyPeerAsync
	function cuMemsetD16Async
	function cuMemsetD16_v2
	function cuMemsetD2D16Async
	function cuMemsetD2D16_v2
	function cuMemsetD2D32Async
	function cuMemsetD2D32_v2
	function cuMemsetD2D8Async
	function cuMemsetD2D8_v2
	function cuMemsetD32Async
	function cuMemsetD32_v2
	function cuMemsetD8Async
	function cuMemsetD8_v2
	function cuModuleGetFunction
	function cuModuleGetGlobal_v2
	function cuModuleGetSurfRef
	function cuModuleGetTexRef
	function cuModuleLoad
	function cuModuleLoadData
	function cuModuleLoadDataEx
	function cuModuleLoadFatBinary
	function cuModuleUnload
	function cuOccupancyMaxActiveBlocksPerMultiprocessor
	function cuOccupancyMaxActiveBlocksPerMultiprocessorWithFlags
	function cuPointerGetAttribute
	function cuPointerSetAttribute
	function cuStreamAttachMemAsync
	function cuStreamCreate
	function cuStreamCreateWithPriority
	function cuStreamDestroy_v2
	function cuStreamGetFlags
	function cuStreamGetPriority
	function cuStreamQuery
	function cuStreamSynchronize
	function cuStreamWaitEvent
	function cuStreamWaitValue32_v2
	function cuStreamWriteValue32_v2
	function cuSurfRefGetArray
	function cuSurfRefSetArray
	function cuTexRefGetAddressMode
	function cuTexRefGetAddress_v2
	function cuTexRefGetArray
	function cuTexRefGetBorderColor
	function cuTexRefGetFilterMode
	function cuTexRefGetFlags
	function cuTexRefGetFormat
	function cuTexRefGetMaxAnisotropy
	function cuTexRefSetAddress2D_v3
	function cuTexRefSetAddressMode
	function cuTexRefSetAddress_v2
	function cuTexRefSetArray
	function cuTexRefSetBorderColor
	function cuTexRefSetFilterMode
	function cuTexRefSetFlags
	function cuTexRefSetFormat
	function cuTexRefSetMaxAnisotropy
	function cuTexRefSetMipmapFilterMode
	function cuTexRefSetMipmapLevelBias
	function cuTexRefSetMipmapLevelClamp

// Additional functions used by package driver.
	function cuFuncSetAttribute
	function cuGetErrorString
	function cuMemHostAlloc

// An empty name ends the list.
	.section .rodata.cuda_names, "a", %progbits
	.byte 0

	.section .note.GNU-stack, "", %progbits
